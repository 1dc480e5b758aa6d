/** A release that reaches one member late must not leave the key blocked there. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { delayReply, delayRequest, faultyStore, pass } from '../../../src/verification/faults/index.js'
import { plainClaim } from '../../support/core/claims.js'

const call = { signal: new AbortController().signal }
/** Both delays are below the member timeout, which is longer for a revocation. */
const LATE_MS: Readonly<Record<string, number>> = { release: 20, revoke: 100 }

function fixture(slow: number) {
  const env = virtualEnvironment(`slow ${slow}`)
  const servers = [0, 1, 2].map((index) => memoryServer({ environment: env.machine(`${index}`) }))
  const connect = () => {
    const members = servers.map((server, index) =>
      faultyStore(server.connect(), {
        clock: env.clock,
        plan: (operation) => {
          const lateMs = index === slow ? LATE_MS[operation] : undefined
          return lateMs === undefined ? pass : delayRequest(lateMs)
        },
      }),
    )
    return quorumStore(members, { allowLocalMembers: true, environment: env })
  }
  return { env, servers, connect }
}

// Use enough keys for every member to be an arbiter.
const CASES = [0, 1, 2].flatMap((slow) => Array.from({ length: 6 }, (_, number) => ({ slow, name: `key ${number}` })))

describe('one member receives a release late', () => {
  test('an acquire immediately after the release succeeds', async () => {
    for (const { slow, name } of CASES) {
      const { env, connect } = fixture(slow)
      const [first, second] = [connect(), connect()]
      const [one, other] = ['one', 'other'].map((owner) => plainClaim(owner, { key: { namespace: 'default', name } }))
      assert.ok(one && other)
      await env.runUntil(second.probe(call))
      assert.equal((await env.runUntil(first.acquire(one, call))).kind, 'granted')
      assert.equal((await env.runUntil(first.release(one, call))).kind, 'released')
      const outcome = await env.runUntil(second.acquire(other, call))
      assert.equal(outcome.kind, 'granted', `${name}, member ${slow} is slow`)
    }
  })

  for (const method of ['release', 'revoke'] as const)
    test(`closing the store immediately after a ${method} leaves no lease behind`, async () => {
      for (const { slow, name } of CASES) {
        const { env, servers, connect } = fixture(slow)
        const store = connect()
        const claim = plainClaim('owner', { key: { namespace: 'default', name } })
        assert.equal((await env.runUntil(store.acquire(claim, call))).kind, 'granted')
        await env.runUntil(
          (method === 'release'
            ? store.release(claim, call)
            : store.revoke?.(claim.key, { force: true }, call)) as Promise<unknown>,
        )
        await env.runUntil(store.close())
        await env.advance(200)
        const left = servers.map((server) => server.truth(claim.key))
        assert.deepEqual(left, [null, null, null], `${name}, member ${slow} is slow`)
      }
    })
})

test('a refused owner token that is used again counts no vote that its late release can remove', async () => {
  // A quorum repeats a refused request with the same token, and its member can be another quorum.
  for (const { slow, name } of CASES) {
    const { env, servers, connect } = fixture(slow)
    const key = { namespace: 'default', name }
    const [claim, rival] = ['owner', 'rival'].map((owner) => plainClaim(owner, { key, ttlMs: 10_000 }))
    const [first, second] = servers.filter((_, index) => index !== slow).map((server) => server.connect())
    const store = connect()
    for (const member of [first, second]) await member.acquire(rival, call)
    assert.equal((await env.runUntil(store.acquire(claim, call))).kind, 'held')
    await first.release(rival, call)
    const outcome = await env.runUntil(store.acquire(claim, call))
    await env.advance(100)
    const votes = servers.filter((server) => server.truth(key)?.owner === 'owner').length
    assert.ok(outcome.kind !== 'granted' || votes >= 2, `${name}, member ${slow} is slow: granted with one vote`)
    await second.release(rival, call)
    if (outcome.kind === 'held') assert.equal((await env.runUntil(connect().acquire(rival, call))).kind, 'granted')
  }
})

describe('a grant arrives after the release was sent', () => {
  const SCENARIOS = [
    { name: 'the release removed it', acquire: delayReply(20), release: delayReply(30), releases: 1 },
    { name: 'the release overtook it', acquire: delayRequest(20), release: delayReply(30), releases: 2 },
    { name: 'the release overtook it and has returned', acquire: delayRequest(20), release: pass, releases: 2 },
  ]
  for (const { name, acquire, release, releases } of SCENARIOS)
    test(`${name}: the member gets ${releases === 1 ? 'one release' : 'two releases'}`, async () => {
      const env = virtualEnvironment(name)
      const servers = [0, 1, 2].map((index) => memoryServer({ environment: env.machine(`${index}`) }))
      let count = 0
      const plan = (operation: string) => {
        if (operation === 'release') return ++count === 1 ? release : pass
        return operation === 'acquire' ? acquire : pass
      }
      const members = servers.map((server, index) =>
        index === 0 ? faultyStore(server.connect(), { clock: env.clock, plan }) : server.connect(),
      )
      const store = quorumStore(members, { allowLocalMembers: true, environment: env })
      const claim = plainClaim('owner')
      assert.equal((await env.runUntil(store.acquire(claim, call))).kind, 'granted')
      assert.equal((await env.runUntil(store.release(claim, call))).kind, 'released')
      await env.advance(25)
      await env.runUntil(store.close())
      await env.advance(200)
      assert.deepEqual([count, servers[0]?.truth(claim.key)], [releases, null])
    })
})

test('close() waits for silent members no longer than their grants last', async () => {
  const env = virtualEnvironment(1)
  const members = [0, 1, 2].map(() => faultyStore(memoryServer({ environment: env }).connect(), { clock: env.clock }))
  const store = quorumStore(members, { allowLocalMembers: true, environment: env })
  const claim = plainClaim('owner', { ttlMs: 400 })
  assert.equal((await env.runUntil(store.acquire(claim, call))).kind, 'granted')
  for (const member of members) member.hang()
  store.release({ ...claim, owner: 'an attempt that the quorum has forgotten' }, call).catch(() => {})
  const startedAt = env.clock.now()
  await env.runUntil(store.close())
  assert.equal(env.clock.now() - startedAt, 400)
})
