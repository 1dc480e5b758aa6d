/** Two attempts with one owner token, of which one sends a release (invariant I22). */
import assert from 'node:assert/strict'
import type { VirtualEnvironment } from '../../../lab/simulation/index.js'
import { StoreError } from '../../../src/errors.js'
import { sleep } from '../../../src/runtime/environment.js'
import type { AcquireOutcome, Store } from '../../../src/store.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { type QuorumOptions, quorumStore } from '../../../src/stores/quorum.js'
import { plainClaim } from '../../support/core/claims.js'
import { call, hold, key, unevenServers } from './fixture.js'
import { virtualTest } from './virtual-test.js'

const claim = plainClaim('owner', { key, ttlMs: 10_000 })

/** Handles the `nth` acquire request to a member. `execute` runs it on the server. */
type Script = (
  member: number,
  nth: number,
  execute: () => Promise<AcquireOutcome>,
  right: Store,
) => Promise<AcquireOutcome>

async function scripted(environment: VirtualEnvironment, options: QuorumOptions, script: Script) {
  const servers = ['a', 'b', 'c'].map((name) => memoryServer({ environment: environment.machine(name) }))
  const members = servers.map((server, index): Store => {
    const right = server.connect()
    let nth = 0
    return { ...right, acquire: (each) => script(index, ++nth, () => right.acquire(each, call), right) }
  })
  const store = quorumStore(members, { allowLocalMembers: true, environment, ...options })
  await store.probe(call)
  return { store, countGrants: () => servers.filter((server) => server.truth(key)?.owner === 'owner').length }
}

const isGranted = (outcome: Promise<AcquireOutcome>) =>
  outcome.then(
    ({ kind }) => kind === 'granted',
    () => false,
  )

for (const options of [{}, { fencing: 'none' }] as const) {
  const name = JSON.stringify(options)

  virtualTest(`${name}: an attempt does not win with grants that its retry has released`, async (environment) => {
    const { store, countGrants } = await scripted(environment, options, async (_, nth, execute) => {
      if (nth > 1) throw new StoreError('connection lost', 'unknown')
      const outcome = await execute()
      await sleep(environment.clock, 50)
      return outcome
    })
    const first = isGranted(store.acquire(claim, call))
    await sleep(environment.clock, 10)
    assert.equal(await isGranted(store.acquire(claim, call)), false)
    assert.equal(countGrants(), 0)
    assert.equal(await first, false)
  })

  virtualTest(`${name}: the grant of a member that has released the token does not count`, async (environment) => {
    const { store, countGrants } = await scripted(environment, options, async (member, nth, execute, right) => {
      if (member === 2) throw new StoreError('unreachable', 'none')
      const outcome = await execute()
      await sleep(environment.clock, member === 0 && nth === 1 ? 30 : 50)
      if (member === 1 || nth > 1) return outcome
      await right.release(claim, call)
      throw new StoreError('not replicated', 'released')
    })
    const first = isGranted(store.acquire(claim, call))
    await sleep(environment.clock, 10)
    const results = await Promise.all([first, isGranted(store.acquire(claim, call))])
    assert.ok(countGrants() < 2)
    assert.deepEqual(results, [false, false])
  })
}

virtualTest("a retry does not return the first attempt's token after another owner's", async (environment) => {
  const servers = await unevenServers(environment)
  const [{ store }, { store: rival }] = [servers.connect(), servers.connect()]
  await store.acquire(claim, call)
  await rival.revoke(key, { force: true }, call)
  await rival.release(await hold(rival, 'rival'), call)
  await assert.rejects(store.acquire(claim, call), { effect: 'unknown' })
  await store.release(claim, call)
  await hold(rival, 'next')
})

virtualTest('a retry keeps its token if a late member with a higher one answers first', async (environment) => {
  const { store, a, b } = (await unevenServers(environment)).connect()
  a.delayReplies(400, 'acquire')
  b.delayReplies(60)
  const { fence } = await hold(store, 'owner')
  await sleep(environment.clock, 400)
  a.heal()
  assert.ok((await a.inspect(key, call)).fence > fence)
  assert.equal((await hold(store, 'owner')).fence, fence)
})
