/** A release reports a lease as released only if a majority may still have had it. */
import assert from 'node:assert/strict'
import { call, hold, key, unevenServers } from './fixture.js'
import { virtualTest } from './virtual-test.js'

async function distantHolder(environment) {
  const servers = await unevenServers(environment)
  const { store, ...links } = servers.connect()
  for (const link of Object.values(links)) link.delayReplies(60)
  return { servers, store, links, held: await hold(store, 'holder') }
}

for (const spared of ['a', 'b', 'c']) {
  virtualTest(`a lease that only member ${spared} still has is absent, and is removed there`, async (environment) => {
    const { servers, store, links, held } = await distantHolder(environment)
    for (const [name, link] of Object.entries(links)) if (name !== spared) await link.revoke(key, { force: true }, call)
    links[spared].delayReplies(20)
    assert.equal((await store.release(held, call)).kind, 'absent')
    assert.deepEqual(servers.owners(), [undefined, undefined, undefined])
  })

  virtualTest(`a lease whose majority includes the silent member ${spared} is released`, async (environment) => {
    const { store, links, held } = await distantHolder(environment)
    await links[spared === 'a' ? 'b' : 'a'].revoke(key, { force: true }, call)
    links[spared].hang()
    const startedAt = environment.clock.now()
    assert.equal((await store.release(held, call)).kind, 'released')
    assert.ok(environment.clock.now() < startedAt + held.ttlMs / 20, 'it waited for the member timeout')
  })
}
