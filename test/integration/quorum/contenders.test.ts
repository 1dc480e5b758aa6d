/** Tests concurrent contenders for one key on a quorum. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ServerFault } from '../../../lab/torture/deployments/deployment.js'
import { launchRedis } from '../../../lab/torture/deployments/redis.js'
import { judge } from '../../../lab/torture/result.js'
import { runTorture } from '../../../lab/torture/run.js'
import { establishedServers, redisQuorum } from '../../support/redis/quorum.js'

describe('contenders', { concurrency: true }, () => {
  test('four clients share a key on three members without errors', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(3))
    let highest = 0n
    const contend = async () => {
      const leases = await quorum.connected()
      for (let round = 0; round < 10; round++)
        await leases.run('k', async ({ fence }) => {
          assert.ok(fence > highest)
          highest = fence
          await sleep(5)
          assert.equal(highest, fence, 'another client entered')
        })
    }
    await Promise.all(Array.from({ length: 4 }, contend))
  })

  test('fencing tokens increase and leases never overlap during rolling restarts with data loss', async (t) => {
    const quorum = await launchRedis(1_000, 3, [])
    t.after(() => quorum.end())
    const remaining = [...quorum.servers]
    const restart: ServerFault = {
      async inject() {
        const server = remaining.pop()
        await server?.kill()
        await server?.start({ empty: true })
        return undefined
      },
    }
    const deployment = { ...quorum, faults: { restart } }
    const result = judge(
      await runTorture({ deployment, seed: 1, cycles: 3, faults: ['restart'], workloads: ['lease'] }),
    )
    assert.equal(result.verdict, 'pass', JSON.stringify(result))
  })

  test('4 members, two contenders at once: exactly one wins', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(4))
    const both = await Promise.all([quorum.connected(), quorum.connected()])
    for (let round = 0; round < 20; round++) {
      const results = await Promise.all(both.map((leases) => leases.tryAcquire(`k${round}`, { heartbeat: false })))
      const granted = results.filter((lease) => lease !== null)
      assert.equal(granted.length, 1)
      await granted[0]?.release()
    }
  })

  test('a key whose four votes are split between two other owners is reported as held', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(4))
    const ports = quorum.servers.map(({ port }) => port)
    const halves = [ports.slice(0, 2), ports.slice(2)]
    for (const [half, some] of halves.entries()) {
      const leases = await quorum.leases({ label: `half ${half}` }, { ports: some, quorum: { allowFewer: true } })
      await quorum.held(leases, 'k')
    }
    const leases = await quorum.leases()
    await assert.rejects(leases.acquire('k', { waitMs: 0 }), { code: 'ERR_LEASE_HELD' })
  })
})
