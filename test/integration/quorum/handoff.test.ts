/** Processes take turns on one key, on real members 60 ms away. `unit/quorum/handoff` counts the round trips. */
import assert from 'node:assert/strict'
import { after, describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { type AcquireOptions, createLeases, type Leases, type Store } from '../../../src/index.js'
import { postgresStore, postgresTableStore } from '../../../src/stores/postgres.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { TRUST_RESTART } from '../../support/postgres/harness.js'
import { establishedServers, redisQuorum, waitForAllVotes } from '../../support/redis/quorum.js'
import { postgresServer } from '../../support/servers/postgres.js'

const PROCESSES = [0, 1, 2]
const TURNS = 4
/** The proxies run in this process, so a pause on a busy machine delays every reply. */
const PATIENT = { ttlMs: 30_000, callTimeoutMs: 10_000, waitForStore: true }
const QUORUM = { memberTimeoutMs: 4_000 }

async function distantPorts(servers: readonly { port: number }[], atEnd: (undo: () => unknown) => void) {
  const proxies = await Promise.all(servers.map(({ port }) => tcpProxy({ port })))
  for (const proxy of proxies) proxy.delay({ requests: 30, replies: 30 })
  atEnd(() => Promise.all(proxies.map((proxy) => proxy.close())))
  return proxies.map(({ port }) => port)
}

/** Every process asks for the key again at once, until all have had their turns. One that starves fails its wait. */
async function takeTurns(
  processes: readonly Leases[],
  key: string,
  optionsOf = (_: number): AcquireOptions => ({}),
  onTurn = async (_: number) => {},
) {
  const turns = processes.map(() => 0)
  let [total, highest] = [0, 0n]
  const loops = processes.map(async (leases, index) => {
    while (Math.min(...turns) < TURNS)
      await leases.run(key, { waitMs: 60_000, ...optionsOf(index) }, async ({ fence }) => {
        assert.ok(fence > highest, `${fence} after ${highest}`)
        highest = fence
        await Promise.all([sleep(50), onTurn(++total)])
        assert.equal(highest, fence, 'another process entered')
        turns[index]++
      })
  })
  await Promise.all(loops)
}

describe('Redis members', { concurrency: true }, () => {
  async function deploy(t: TestContext) {
    const quorum = await redisQuorum(t, establishedServers(3))
    const ports = await distantPorts(quorum.servers, (undo) => quorum.atEnd(undo))
    const options = { ports, quorum: QUORUM, redis: { connectTimeoutMs: 20_000 } }
    return {
      servers: quorum.servers,
      processes: await Promise.all(PROCESSES.map(() => quorum.connected(PATIENT, options))),
    }
  }

  test('every process gets its turns, also if all of them or only one has a minimum hold', async (t) => {
    const { processes } = await deploy(t)
    await Promise.all([
      takeTurns(processes, 'none'),
      takeTurns(processes, 'all', () => ({ minHoldMs: 200 })),
      takeTurns(processes, 'one', (index) => ({ minHoldMs: index === 0 ? 200 : 0 })),
    ])
  })

  test('the turns go on when a member dies, whether or not it has the queue', async (t) => {
    const { servers, processes } = await deploy(t)
    let killed: Promise<unknown> | undefined
    const kill = async (turn: number) => {
      if (turn !== 5) return
      killed ??= servers[0].kill()
      await killed
    }
    // Enough keys for every member to be an arbiter.
    await Promise.all(Array.from({ length: 6 }, (_, number) => takeTurns(processes, `key ${number}`, undefined, kill)))
  })
})

describe('PostgreSQL members', { concurrency: true }, async () => {
  const servers = await Promise.all([1, 2, 3].map(() => postgresServer([], { distinct: true })))
  after(() => Promise.all(servers.map((server) => server.end())))

  for (const kind of ['session locks', 'tables'])
    test(`every process gets its turns on ${kind}`, async (t) => {
      const undo: (() => unknown)[] = []
      t.after(async () => {
        for (const step of undo.reverse()) await step()
      })
      const ports = await distantPorts(servers, (step) => undo.push(step))
      const member = (port: number, index: number): Store => {
        if (kind === 'session locks') return postgresStore(() => servers[index].client({ port }), TRUST_RESTART)
        const pool = new pg.Pool({ ...servers[index].config, port })
        undo.push(() => pool.end())
        return postgresTableStore(pool, { schema: 'tables' })
      }
      const processes = await Promise.all(
        PROCESSES.map(async () => {
          const leases = createLeases(await waitForAllVotes(quorumStore(ports.map(member), QUORUM)), PATIENT)
          undo.push(() => leases.close())
          return leases
        }),
      )
      await takeTurns(processes, kind)
    })
})
