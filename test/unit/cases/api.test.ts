import assert from 'node:assert/strict'
import { onFixture } from '../../support/core/fixture.js'

const namesIn = async (holdings: AsyncIterable<{ readonly key: string }>) => {
  const names: string[] = []
  for await (const { key } of holdings) names.push(key)
  return names
}

onFixture('B013: a key must be a single non-empty string', async (here) => {
  await here.runUntil(here.leases.acquire('my-key'))
  assert.deepEqual(await here.runUntil(namesIn(here.others.list())), ['my-key'])
  for (const wrong of [['a', 'a', 'b'], [], undefined, null, 5, { key: 'a' }]) {
    await assert.rejects(here.leases.acquire(wrong as never), {
      name: 'TypeError',
      message: /^key must be a string, but got /,
    })
  }
  await assert.rejects(here.leases.acquire(''), {
    name: 'RangeError',
    message: 'key must be a non-empty string, but got ""',
  })
  assert.equal(here.store.count('acquire'), 1)
})

onFixture('B067: inspect() shows a lease that another client holds', async (here) => {
  const lease = await here.runUntil(here.leases.acquire('k'))
  await here.advance(100)
  const seen = await here.runUntil(here.others.inspect('k'))
  assert.deepEqual([seen?.label, seen?.fence, seen?.state, seen?.heldForMs], ['we', lease.fence, 'held', 100])
  assert.ok(!JSON.stringify(seen, (_, part) => String(part)).includes(lease.owner), 'the owner token leaked')
  await here.runUntil(lease.release())
  assert.equal(await here.runUntil(here.others.inspect('k')), null)
})

onFixture('B075: renew() resets the TTL instead of adding to the remaining time', async (here) => {
  const lease = await here.runUntil(here.leases.acquire('k', { heartbeat: false }))
  await here.advance(400)
  assert.equal(lease.remainingMs, 988 - 400)
  await here.runUntil(lease.renew())
  assert.equal(lease.remainingMs, 988)
  assert.equal((await here.runUntil(here.others.inspect('k')))?.remainingMs, 1000)
})

onFixture('B203: the error of a nested acquire explains that leases are not reentrant', async (here) => {
  const nested = here.leases.run('k', () => here.leases.run('k', { waitMs: 200 }, () => assert.fail('never')))
  await assert.rejects(here.runUntil(nested), {
    code: 'ERR_LEASE_HELD',
    message: /another call in this process holds the key.*leases are not reentrant/,
  })
})
