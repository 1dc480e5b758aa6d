import assert from 'node:assert/strict'
import { StoreError } from '../../../src/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { call, hold, key } from './fixture.js'
import { virtualTest } from './virtual-test.js'

/** Makes a store revoke as MySQL's session locks do. */
function forceOnly(store) {
  const revoke = async (key, how, call) => {
    if (!how.force && (await store.inspect(key, call))) throw new StoreError('only forced revocation', 'none')
    return store.revoke(key, how, call)
  }
  const changes = { traits: { ...store.traits, revoke: 'force-only' }, revoke }
  return new Proxy(store, { get: (_, name) => changes[name] ?? store[name]?.bind?.(store) ?? store[name] })
}

function cluster(environment, forceOnlyCount: number) {
  const servers = [0, 1, 2].map((index) => memoryServer({ environment: environment.machine(`${index}`) }))
  const members = servers.map((server, index) =>
    index < forceOnlyCount ? forceOnly(server.connect()) : server.connect(),
  )
  return { members, store: quorumStore(members, { allowLocalMembers: true, environment }) }
}

for (const isGrantMissing of [false, true]) {
  const when = isGrantMissing ? 'one of them lacks the grant' : 'all have the grant'
  virtualTest(`a majority that can only force refuses a plain revoke if ${when}`, async (environment) => {
    const { members, store } = cluster(environment, 2)
    const held = await hold(store, 'holder')
    // A grant that is still on its way looks the same, and completes the holder's majority when it arrives.
    if (isGrantMissing) await members[0].release(held, call)
    await assert.rejects(store.revoke(key, { force: false }, call), { effect: 'none', message: /revoke with force/ })
    assert.equal((await members[2].inspect(key, call)).state, 'held')
    assert.equal((await store.revoke(key, { force: true }, call)).kind, 'freed')
    assert.equal((await store.revoke(key, { force: false }, call)).kind, 'absent')
  })
}

virtualTest('a minority that can only force does not prevent a plain revoke', async (environment) => {
  const { store } = cluster(environment, 1)
  const held = await hold(store, 'holder')
  assert.equal((await store.revoke(key, { force: false }, call)).kind, 'refusing')
  assert.deepEqual(await store.renew(held, call), { kind: 'lost', reason: 'revoked' })
})
