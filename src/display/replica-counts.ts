import type { JobStatus } from '../jobs/history/status.js'
import type { Replica } from '../jobs/replicas/status.js'

const MAX_NAMED = 3

/** Counts the replicas of these jobs, as in `2 alive, 1 silent (web-3)`. Stopped ones are left out. */
export function countReplicas(jobs: readonly JobStatus[]): { text: string; hasSilent: boolean } | undefined {
  const byId = new Map<string, Replica>()
  for (const { replicas } of jobs) for (const replica of replicas?.list ?? []) byId.set(replica.id, replica)
  if (byId.size === 0) return undefined
  const labels = (state: Replica['state']) =>
    [...byId.values()].flatMap((each) => (each.state === state ? each.label : []))
  const [alive, asleep, silent] = [labels('alive'), labels('asleep'), labels('silent')]
  const names = `${silent.slice(0, MAX_NAMED).join(', ')}${silent.length > MAX_NAMED ? ', …' : ''}`
  const counts = [
    `${alive.length} alive`,
    asleep.length > 0 && `${asleep.length} asleep`,
    silent.length > 0 && `${silent.length} silent (${names})`,
  ]
  return { text: counts.filter(Boolean).join(', '), hasSilent: silent.length > 0 }
}
