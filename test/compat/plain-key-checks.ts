/** What must hold when two versions also set the Redis keys of another lock library. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Redis } from 'ioredis'
import { until } from '../support/waiting/until.js'
import { assertTurns, pairTest, upgradeTest, WAIT } from './pair.js'
import { BOTH_ORDERS, orderName, releasesSince, type Version } from './versions.js'

const plainKey = (key: string, namespace: string) => `locks:${namespace}:${key}`

export function plainKeyChecks(client: Redis, url: string): void {
  const open = async (version: Version) =>
    (await version.load('./redis')).redisStore(client, { trustRestart: true, plainKey })

  pairTest(open, BOTH_ORDERS, 'SECOND adopts, renews and deletes the plain key of FIRST', async (pair) => {
    const { first, second, namespace } = pair
    const lease = await second.adopt(await first.run('k', (held) => held.detach()))
    await lease.renew()
    assert.equal(await client.set(plainKey('k', namespace), 'foreign', 'NX'), null)
    assert.equal(await lease.release(), 'released')
    assert.equal(await client.set(plainKey('k', namespace), 'foreign', 'NX'), 'OK')
    assert.deepEqual([await first.tryAcquire('k'), await second.tryAcquire('k')], [null, null])
    await assertTurns([first, second])
  })

  pairTest(open, BOTH_ORDERS, 'SECOND replaces a plain key that FIRST has left behind', async (pair) => {
    const name = plainKey('k', pair.namespace)
    const left = await pair.first.run('k', () => client.get(name))
    await client.set(name, left)
    assert.notEqual(await pair.second.run('k', { waitMs: 0 }, () => client.get(name)), left)
  })

  upgradeTest(open, releasesSince('0.5.0'), 'current takes over the plain keys of OLD', async (pair) => {
    const [detached, left] = ['detached', 'left'].map((key) => plainKey(key, pair.namespace))
    const token = await pair.old.run('detached', (lease) => lease.detach())
    const value = await pair.old.run('left', () => client.get(left))
    await client.set(left, value)
    const leases = await pair.upgrade()
    const lease = await leases.adopt(token)
    await lease.renew()
    assert.deepEqual(
      [await client.exists(detached), await lease.release(), await client.exists(detached)],
      [1, 'released', 0],
    )
    assert.notEqual(await leases.run('left', { waitMs: 0 }, () => client.get(left)), value)
  })

  for (const order of BOTH_ORDERS) {
    test(`${order[1].name} warns if ${order[0].name} has another plain-key in its URL`, async (t) => {
      const prefix = orderName(order)
      const warnings = []
      for (const version of order) {
        const { connect } = await version.load('./connect')
        const leases = await connect(`${url}&prefix=${prefix}&plain-key=plain-${version.name}:{namespace}:{{key}}`, {
          ttlMs: 30_000,
          onWarning: ({ message }) => void warnings.push(message),
        })
        t.after(() => leases.close())
        assert.equal(await leases.run('k', WAIT, () => client.exists(`plain-${version.name}:default:{k}`)), 1)
        await until('the mapping is stored', async () => /plain-/.test(await client.get(`${prefix}:clients`)))
      }
      await until('the other mapping is reported', async () => warnings.join().includes(`plain-${order[0].name}:`))
    })
  }
}
