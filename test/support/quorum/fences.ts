/** Runs contenders on three Redis servers without persistence, which are killed and restarted one at a time. */
import { setTimeout as sleep } from 'node:timers/promises'
import { volatileServers } from '../redis/quorum.js'
import { type ContestReport, contest } from './contest.js'

/** The restart grace period is one second longer than this. */
const MAX_TTL_MS = 1_000
const READY_AFTER_MS = MAX_TTL_MS + 1_000
/** Extra time for clients to detect that a server is ready. */
const DETECTION_MS = 300

/** Runs until both minimums are reached. `trustRestart` is off, so any overlap is a bug. */
export async function fencesOverRestarts(
  minimum: {
    readonly grants: number
    readonly restarts: number
  },
  load = { processes: 4, holdMs: 1 },
): Promise<ContestReport & { readonly restarts: number }> {
  const servers = await volatileServers(3)
  let restarts = 0
  try {
    await sleep(READY_AFTER_MS)
    const report = await contest({
      ...load,
      ports: servers.map(({ port }) => port),
      keys: ['a', 'b', 'c', 'd'],
      ttlMs: MAX_TTL_MS,
      maxTtlMs: MAX_TTL_MS,
      during: async (grants) => {
        while (restarts < minimum.restarts || grants() < minimum.grants) {
          const server = servers[restarts++ % servers.length]
          await server?.kill()
          await server?.start({ empty: true })
          await sleep(READY_AFTER_MS + DETECTION_MS)
        }
      },
    })
    return { ...report, restarts }
  } finally {
    await Promise.all(servers.map((server) => server.end()))
  }
}
