/** Runs processes that compete for the same keys on a quorum, and checks mutual exclusion and token order. */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { findViolations } from '../validity-periods.js'
import type { Contender, Grant } from './contender.js'

const WORKER = fileURLToPath(new URL('./contender.js', import.meta.url))

export interface Contest extends Contender {
  readonly processes: number
  /** Runs alongside the contenders, which stop when it settles. `grants` returns the number of leases so far. */
  during(grants: () => number): Promise<unknown>
}

export interface ContestReport {
  readonly grants: number
  readonly overlaps: readonly string[]
  readonly fencesOutOfOrder: readonly string[]
  /** The longest time that a key was idle while all processes were competing for it. */
  readonly longestFreeMs: number
  readonly errors: readonly string[]
}

export async function contest({ processes, during, ...contender }: Contest): Promise<ContestReport> {
  const grants: (Grant & { who: string })[] = []
  const errors: string[] = []
  const workers = Array.from({ length: processes }, (_, slot) => {
    const worker = fork(WORKER, [JSON.stringify(contender)], { stdio: ['ignore', 'pipe', 'inherit', 'ipc'] })
    if (worker.stdout)
      createInterface({ input: worker.stdout }).on('line', (line) => {
        const record = JSON.parse(line) as Grant | { error: string }
        if ('error' in record) errors.push(record.error)
        else grants.push({ ...record, who: `process ${slot}` })
      })
    return worker
  })
  try {
    const ended = workers.map((worker) => once(worker, 'close'))
    await Promise.all(workers.map((worker) => once(worker, 'message')))
    for (const worker of workers) worker.send('begin')
    await during(() => grants.length)
    for (const worker of workers) worker.send('end')
    await Promise.all(ended)
  } finally {
    for (const worker of workers) worker.kill('SIGKILL')
  }
  const { overlaps, fencesOutOfOrder } = findViolations(
    grants.map((grant) => ({ ...grant, fence: BigInt(grant.fence) })),
  )
  return { grants: grants.length, overlaps, fencesOutOfOrder, errors, longestFreeMs: longestFree(grants, processes) }
}

/** Measures idle gaps only up to the point at which the first process stopped competing. */
function longestFree(grants: readonly (Grant & { who: string })[], processes: number): number {
  let longest = 0
  for (const key of new Set(grants.map((grant) => grant.key))) {
    const all = grants.filter((grant) => grant.key === key).sort((a, b) => a.from - b.from)
    const lasts = new Map(all.map(({ who, from }) => [who, from]))
    const end = lasts.size < processes ? 0 : Math.min(...lasts.values())
    for (const [index, { from, requestedAt }] of all.entries()) {
      const before = all[index - 1]
      // Do not count the time before the next holder requested the key.
      if (before && from <= end) longest = Math.max(longest, from - Math.max(before.until, requestedAt))
    }
  }
  return longest
}
