/** Four processes take leases over three Redis servers that keep nothing, while one after the other is killed and comes back empty. */
import { setTimeout as sleep } from 'node:timers/promises'
import { forgetfulServers } from '../redis/quorum.js'
import { type ContestReport, contest } from './contest.js'

/** The longest lease. A server that came back is silent for a second more. */
const MAX_TTL_MS = 1_000
const READY_AFTER_MS = MAX_TTL_MS + 1_000
/** For its clients to notice. */
const NOTICED_MS = 300

/** Goes on until there were so many turns and so many restarts. Restarts are never trusted: a wrong grant would show. */
export async function fencesOverRestarts(
  least: {
    readonly turns: number
    readonly restarts: number
  },
  load = { processes: 4, holdMs: 1 },
): Promise<ContestReport & { readonly restarts: number }> {
  const servers = await forgetfulServers(3)
  let restarts = 0
  try {
    await sleep(READY_AFTER_MS)
    const report = await contest({
      ...load,
      ports: servers.map(({ port }) => port),
      keys: ['a', 'b', 'c', 'd'],
      ttlMs: MAX_TTL_MS,
      maxTtlMs: MAX_TTL_MS,
      during: async (turns) => {
        while (restarts < least.restarts || turns() < least.turns) {
          const server = servers[restarts++ % servers.length]
          await server?.kill()
          await server?.start({ empty: true })
          await sleep(READY_AFTER_MS + NOTICED_MS)
        }
      },
    })
    return { ...report, restarts }
  } finally {
    await Promise.all(servers.map((server) => server.end()))
  }
}
