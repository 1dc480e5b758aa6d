/** Revocation without force on a quorum whose members differ in what they can enforce. */
import assert from 'node:assert/strict'
import { StoreError } from '../../../src/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { faultyStore } from '../../../src/verification/faults/index.js'
import { call, hold, key } from './fixture.js'
import { virtualTest } from './virtual-test.js'

const [PLAIN, FORCED] = [{ force: false }, { force: true }]

/** Imitates session locks: those of MySQL (`force-only`), or of PostgreSQL with a paused holder (`asks`). */
function withRevokeTrait(store, trait) {
  if (trait === 'refuses-renewal') return store
  const revoke = async (key, how, call) => {
    if (how.force || !(await store.inspect(key, call))) return store.revoke(key, how, call)
    if (trait === 'asks') return { kind: 'asked' }
    throw new StoreError('only forced revocation', 'none')
  }
  const changes = { traits: { ...store.traits, revoke: trait }, revoke }
  return new Proxy(store, { get: (_, name) => changes[name] ?? store[name]?.bind?.(store) ?? store[name] })
}

/** Returns a quorum of members that are 60 ms away. */
function cluster(environment, traits) {
  const members = traits.map((trait, index) => {
    const store = memoryServer({ environment: environment.machine(`${index}`) }).connect()
    const link = faultyStore(withRevokeTrait(store, trait), { clock: environment.clock })
    link.delayReplies(60)
    return link
  })
  return { members, store: quorumStore(members, { allowLocalMembers: true, environment }) }
}

const CONDITIONS = {
  'has the grant': () => {},
  // A grant that is still on its way looks the same, and completes the holder's majority when it arrives.
  'lacks the grant': (member, held) => member.release(held, call),
  'is gone': (member) => member.hang(),
}

for (const [condition, cause] of Object.entries(CONDITIONS)) {
  virtualTest(`a majority that can only force refuses if one of them ${condition}`, async (environment) => {
    const { members, store } = cluster(environment, ['force-only', 'force-only', 'refuses-renewal'])
    const held = await hold(store, 'holder')
    await cause(members[0], held)
    await assert.rejects(store.revoke(key, PLAIN, call), { effect: 'none', message: /revoke with force/ })
    assert.equal((await members[2].inspect(key, call)).state, 'held')
    assert.equal((await store.revoke(key, FORCED, call)).kind, 'freed')
    assert.equal((await store.revoke(key, PLAIN, call)).kind, 'absent')
  })
}

for (const [traits, revocation, renewal] of [
  [['force-only', 'refuses-renewal', 'refuses-renewal'], 'refusing', 'lost'],
  [['asks', 'refuses-renewal', 'refuses-renewal'], 'refusing', 'lost'],
  [['refuses-renewal', 'asks', 'asks'], 'asked', 'renewed'],
  [['refuses-renewal', 'asks', 'force-only'], 'asked', 'renewed'],
]) {
  virtualTest(`members ${traits} report "${revocation}"`, async (environment) => {
    const { store } = cluster(environment, traits)
    const held = await hold(store, 'holder')
    const { kind } = await store.revoke(key, PLAIN, call)
    assert.deepEqual([kind, (await store.renew(held, call)).kind], [revocation, renewal])
  })
}

virtualTest('a revocation waits for a slow member that makes it enforced', async (environment) => {
  const { members, store } = cluster(environment, ['refuses-renewal', 'asks', 'refuses-renewal'])
  const held = await hold(store, 'holder')
  members[2].delayReplies(400)
  const { kind } = await store.revoke(key, PLAIN, call)
  assert.deepEqual([kind, (await store.renew(held, call)).kind], ['refusing', 'lost'])
})

virtualTest('a revocation that misses a member that it needs is only "asked"', async (environment) => {
  const { members, store } = cluster(environment, ['refuses-renewal', 'asks', 'refuses-renewal'])
  const held = await hold(store, 'holder')
  const unreachable = { ...members[2], revoke: () => Promise.reject(new StoreError('unreachable', 'none')) }
  const operator = quorumStore([members[0], members[1], unreachable], { allowLocalMembers: true, environment })
  const { kind } = await operator.revoke(key, PLAIN, call)
  assert.deepEqual([kind, (await store.renew(held, call)).kind], ['asked', 'renewed'])
})
