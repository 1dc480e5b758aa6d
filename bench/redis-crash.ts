import { setTimeout as sleep } from 'node:timers/promises'
import { type RedisServer, redisServer } from '../test/support/servers/redis.js'
import type { Setup } from './contestants/contestant.js'
import { CONTESTANTS, type Id } from './contestants/index.js'
import { ascending, quantile } from './support/quantile.js'
import { loopbackOptions, USAGE } from './support/redis-options.js'
import { inRounds, nameOf, type Results } from './support/rounds.js'
import { formatNumber, table } from './support/table.js'
import { Worker } from './support/workers.js'

export const summary = `takeover time after a holder is killed, on one Redis server: ${USAGE}`

const TTL_MS = 2000
/** The killed process holds this many keys, so that each kill yields several samples. */
const KEYS = 10

export async function run(args: readonly string[]): Promise<void> {
  const { ids, rounds, isQuick } = loopbackOptions(args)
  const server = await redisServer()
  try {
    const kills = rounds ?? (isQuick ? 1 : 2)
    report(await inRounds(kills, ids, 'crash of the holder', (id) => kill(server, id)))
  } finally {
    await server.end()
  }
}

let used = 0

/** Returns the milliseconds from each key's expiry on the server until its waiter acquired it. */
async function kill(server: RedisServer, id: Id): Promise<number[]> {
  const keys = Array.from({ length: KEYS }, () => `bench:${++used}`)
  const setup: Setup = { ports: [server.port], ttlMs: TTL_MS }
  const [holder, waiter] = [new Worker(id, setup), new Worker(id, setup)]
  try {
    // Stagger the acquisitions, so that renewals and expiries do not coincide.
    await holder.run('keep', { keys, spreadMs: TTL_MS / 3 })
    const inherited = waiter.run('inherit', { keys })
    await sleep(100 + Math.random() * TTL_MS)
    await holder.end()
    const ends = await Promise.all(keys.map((key) => server.send('PEXPIRETIME', CONTESTANTS[id].serverKey(key))))
    return (await inherited).map((at, index) => at - Number(ends[index]))
  } finally {
    await Promise.all([holder.end(), waiter.end()])
  }
}

function report(results: Results<readonly number[]>): void {
  const rows = [...results].map(([id, rounds]) => {
    const after = ascending(rounds.flat())
    return [nameOf(id), `${after.length}`, formatNumber(quantile(after, 0.5)), formatNumber(after.at(-1) ?? Number.NaN)]
  })
  console.log(`\nTime from lease expiry to takeover after SIGKILL, TTL ${TTL_MS} ms\n`)
  console.log(table(['', 'leases', 'p50 ms', 'max ms'], rows))
}
