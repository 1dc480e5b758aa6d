/** Many clients that want one key, counted by the server itself. */

import { createLeases, type Leases } from '../../../src/index.js'
import { keyPath } from '../../../src/stores/zookeeper/keys.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import type { ZookeeperServer } from '../servers/zookeeper.js'
import { SessionWorker } from '../sql-session/workers.js'
import { until } from '../until.js'
import { rawClient } from './raw.js'

export interface Crowd {
  /** That the server keeps while all wait. */
  readonly watches: number
  /** Clients that the server has told of a deleted node, in all. */
  readonly told: number
  /** Who had the key, by the order of asking. */
  readonly order: readonly number[]
  /** From a release to the next holder. */
  readonly medianMs: number
  /** The same across the place of one who was killed. */
  readonly longestMs: number
  /** Nodes for the key when all have gone. */
  readonly left: readonly string[]
}

const counter = async (server: ZookeeperServer, name: string): Promise<number> =>
  Number(new RegExp(`^${name}\\s+(\\d+)`, 'm').exec(await server.tell('mntr'))?.[1])
const TOLD = 'zk_sum_node_deleted_watch_count'

/** Until the server knows that a process is dead. */
const DEAD_AFTER_MS = 4_000

/** Each is a client of its own. One in the midst gives up; one is a process of its own, and is killed with -9 where it stands. */
export async function crowd(server: ZookeeperServer, count: number): Promise<Crowd> {
  const key = { namespace: 'default', name: 'crowd' }
  const admin = await rawClient(server)
  const nodes = () => admin.children(keyPath('/holdfast', key))
  const open = () =>
    createLeases(zookeeperStore({ servers: server.address, sessionTimeoutMs: 10_000 }), {
      ttlMs: 9_000,
      callTimeoutMs: 4_000,
    })
  const first = open()
  const held = await first.acquire(key.name)
  const [killed, weary] = [Math.floor(count / 3), count >> 1]
  const config = { host: '127.0.0.1', port: server.port, user: '', database: '' }
  const worker = () =>
    new SessionWorker({
      ...{ kind: 'zookeeper', config, key: key.name, ttlMs: DEAD_AFTER_MS, callTimeoutMs: DEAD_AFTER_MS / 2 },
      options: { sessionTimeoutMs: DEAD_AFTER_MS },
    })
  let victim: SessionWorker | undefined
  const clients: Leases[] = []
  const order: number[] = []
  const gaps: number[] = []
  const given = new AbortController()
  let freedAt = 0
  const turns: Promise<void>[] = []
  const turn = async (number: number) => {
    const leases = open()
    clients.push(leases)
    const signal = number === weary ? { signal: given.signal } : {}
    const lease = await leases.acquire(key.name, { waitMs: 300_000, ...signal })
    gaps.push(performance.now() - freedAt)
    order.push(number)
    freedAt = performance.now()
    await lease.release()
  }
  for (let number = 0; number < count; number++) {
    if (number === killed) victim = worker()
    turns.push(number === killed ? Promise.resolve() : turn(number))
    await until(`${number} waits`, async () => (await nodes()).length === number + 2)
  }
  let watches = 0
  await until('the last one watches too', async () => {
    // Besides those who wait, the holder watches its own node.
    watches = Number(/Total watches:(\d+)/.exec(await server.tell('wchs'))?.[1]) - 1
    return watches >= count
  })
  given.abort(new Error('enough'))
  await turns[weary]?.catch(() => {})
  await until('who gave up has left', async () => (await nodes()).length === count)
  await victim?.kill()
  const before = await counter(server, TOLD)
  freedAt = performance.now()
  await held.release()
  await Promise.allSettled(turns)
  const told = (await counter(server, TOLD)) - before
  const left = await nodes()
  await Promise.all([first, ...clients].map((leases) => leases.close()))
  await admin.close()
  gaps.sort((a, b) => a - b)
  const [medianMs = Number.NaN, longestMs = Number.NaN] = [gaps[gaps.length >> 1], gaps.at(-1)]
  return { watches, told, order, medianMs, longestMs, left }
}
