/** Three members, of which some are killed, hang or are restarted in turn while leases are held. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { underFailover } from '../../support/etcd/failover.js'
import { etcdFixture } from '../../support/etcd/fixture.js'
import { until } from '../../support/until.js'

const fixture = await etcdFixture({ members: 3 })

describe('a cluster of three', () => {
  test('B162 B208: the leader is killed while 20 leases are held: none is lost, none doubled, fences grow', async (t) => {
    const { lost, doubled, backwards, acquired } = await underFailover(fixture.cluster, 15_000, async () => {
      const leader = await fixture.cluster.leader()
      await leader.kill()
      await sleep(4_000)
      await leader.start()
      await fixture.cluster.ready()
    })
    t.diagnostic(`${acquired} acquisitions besides`)
    assert.deepEqual({ lost, doubled, backwards }, { lost: 0, doubled: 0, backwards: 0 })
  })

  test('B160: the member in use hangs: others are asked, and the lease goes on', async (t) => {
    // Followers only: this etcd release can revoke live leases when a paused leader resumes (etcd-io/etcd#15247).
    const leader = await fixture.cluster.leader()
    const followers = fixture.cluster.members.filter((member) => member !== leader)
    const endpoints = followers.map(({ port }) => fixture.cluster.urlOf(port))
    const leases = fixture.leases(t, { callTimeoutMs: 3_000 }, { endpoints })
    const held = await Promise.all(['a', 'b', 'c'].map((key) => leases.acquire(`hangs ${key}`)))
    for (const member of followers) {
      member.pause()
      await until('every lease is renewed', () => Promise.all(held.map((lease) => lease.renew())).then(() => true))
      member.resume()
    }
    assert.ok(held.every((lease) => lease.held))
    await Promise.all(held.map((lease) => lease.release()))
  })
})
