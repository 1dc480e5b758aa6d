/** Three members, of which some are killed, hang or are restarted in turn while leases are held. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { etcdBed } from '../../support/etcd-bed.js'
import { underFailover } from '../../support/etcd-failover.js'

const bed = await etcdBed({ members: 3 })

describe('a cluster of three', () => {
  test('B162 B208: the leader is killed while 20 leases are held: none is lost, none doubled, fences grow', async (t) => {
    const { lost, doubled, backwards, acquired } = await underFailover(bed.cluster, 15_000, async () => {
      const leader = await bed.cluster.leader()
      await leader.kill()
      await sleep(4_000)
      await leader.start()
      await bed.cluster.ready()
    })
    t.diagnostic(`${acquired} acquisitions besides`)
    assert.deepEqual({ lost, doubled, backwards }, { lost: 0, doubled: 0, backwards: 0 })
  })

  test('B160: the member in use hangs: others are asked, and the lease goes on', async (t) => {
    // The client begins with any of them.
    const leases = bed.leases(t, { ttlMs: 10_000 })
    const held = await Promise.all(['a', 'b', 'c'].map((key) => leases.acquire(`hangs ${key}`)))
    for (const member of bed.cluster.members) {
      member.pause()
      await sleep(3_500)
      member.resume()
      await sleep(1_000)
    }
    assert.ok(held.every((lease) => lease.held))
    await Promise.all(held.map((lease) => lease.release()))
  })
})
