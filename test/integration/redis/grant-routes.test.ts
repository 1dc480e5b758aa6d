/**
 * The rules about tokens, expiry and revocation, on every route to a grant. The acquire script has a shortcut for free
 * keys and several branches for queues and retries, and each of them must keep every rule.
 *
 * On a new server, the clock alone makes tokens rise. These tests also put the tokens ahead of the clock, where only
 * the counter can.
 */
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import type { AcquireOutcome, Claim, HeldRef, ReleaseOptions, Store } from '../../../src/store.js'
import { plainClaim } from '../../support/core/claims.js'
import { RedisContext } from '../../support/redis/context.js'
import { hold, inOneBatch } from '../../support/redis/requests.js'
import { redisServer } from '../../support/servers/redis.js'

const redis = new RedisContext(await redisServer())
after(() => redis.end())
const [store, other] = [await redis.store(), await redis.store()] as Required<Store>[]
const call = () => ({ signal: new AbortController().signal })

const COUNTER = 'holdfast:fence'
const TTL_MS = 60_000
const HOUR_US = 3_600_000_000n
let count = 0

const newKey = () => ({ namespace: 'n', name: `key ${count++}` })
const newClaim = (key: Claim['key'], terms: Partial<Claim> = {}) =>
  plainClaim(`owner-${count++}`, { key, ttlMs: TTL_MS, ...terms })
const adoptionOf = (held: HeldRef) => ({ ...held, newOwner: 'adopter', life: 'outlives-process', state: '' }) as const

// A script that the server has yet to load is sent again, after the requests that should follow it.
await store.release(await hold(store, newClaim(newKey())), call())
const BUSY = await hold(other, newClaim(newKey(), { ttlMs: 3_600_000 }))

/** Asks for a held key. `release` is the request with which the previous holder leaves. */
type Route = (claim: Claim, release: (options?: Partial<ReleaseOptions>) => Promise<unknown>) => Promise<AcquireOutcome>

/** The claim is sent in one batch with other requests, and `claim` itself must be among them. */
const batch =
  (requestsFor: (claim: Claim) => Claim[]): Route =>
  async (claim, release) => {
    await release()
    const requests = requestsFor(claim)
    const outcomes = await inOneBatch(store, () => Promise.all(requests.map((each) => store.acquire(each, call()))))
    return outcomes[requests.lastIndexOf(claim)]
  }

/** Returns a request for a new key that has the same terms. */
const like = (claim: Claim, changes: Partial<Claim> = {}): Claim => ({ ...claim, key: newKey(), ...changes })

async function enqueue(client: Store, claim: Claim): Promise<Claim> {
  const waiter = { ...claim, queue: true }
  const outcome = await client.acquire(waiter, call())
  assert.ok(outcome.kind === 'held' && outcome.queued, 'a waiter was not queued')
  return waiter
}

const ROUTES: Record<string, Route> = {
  'a single request': batch((claim) => [claim]),
  'a batch of free keys': batch((claim) => [like(claim), claim, like(claim)]),
  'a batch with different labels': batch((claim) => [like(claim, { label: 'other' }), claim]),
  'a batch with different floors': batch((claim) => [
    like(claim, { fenceFloor: 0n }),
    claim,
    like(claim, { fenceFloor: 1n }),
  ]),
  'a batch with a held key': batch((claim) => [like(claim, { key: BUSY.key }), claim]),
  'a batch that repeats another request': batch((claim) => [...Array(2).fill(like(claim)), claim]),
  'a batch that repeats the request': batch((claim) => [claim, claim]),
  async 'a repeated request'(claim, release) {
    await release()
    await store.acquire(claim, call())
    return other.acquire(claim, call())
  },
  async 'a handover'(claim, release) {
    const waiter = await enqueue(store, claim)
    const [, outcome] = await Promise.all([release({ hasSuccessor: true }), store.acquire(waiter, call())])
    return outcome
  },
  async 'the first of two waiters'(claim, release) {
    const waiter = await enqueue(other, claim)
    const next = await enqueue(store, newClaim(claim.key))
    await release()
    return other.acquire(waiter, call()).finally(() => store.release(next, call()))
  },
  async 'a waiter whose predecessor has left'(claim, release) {
    const predecessor = await enqueue(store, newClaim(claim.key))
    const waiter = await enqueue(other, claim)
    await store.release(predecessor, call())
    await release()
    return other.acquire(waiter, call())
  },
  async 'a newcomer that passes a dead waiter'(claim, release) {
    await enqueue(other, newClaim(claim.key))
    await release()
    // An entry is `<owner> <expiry> <channel> <label>`. This one has expired.
    await redis.server.send('HSET', `holdfast:line:n:${claim.key.name}`, 1, 'dead 1 - -')
    return store.acquire(claim, call())
  },
}

/** The previous holder's token. The scripts compute with decimal strings, and with numbers where those are exact. */
const POSITIONS = {
  'the time': 0n,
  'an hour ahead': BigInt(Date.now()) * 1000n + HOUR_US,
  '2^53': 2n ** 53n,
  'the highest with 16 digits': 10n ** 16n - 1n,
  'above 2^62, with a carry': 4_700_000_000_000_000_999n,
}

/** Returns a lease on a new key, whose token is the position, or the time if that is higher. */
async function holdAt(position: bigint) {
  await redis.server.send('DEL', COUNTER)
  return hold(store, newClaim(newKey(), { fenceFloor: position }))
}

const releaseOf = (held: HeldRef) => (options?: Partial<ReleaseOptions>) =>
  store.release(held, { ...call(), ...options })

async function succeed(route: Route, former: HeldRef, terms: Partial<Claim> = {}): Promise<Claim & HeldRef> {
  const claim = newClaim(former.key, terms)
  const outcome = await route(claim, releaseOf(former))
  assert.ok(outcome.kind === 'granted', 'a released key was refused')
  return { ...claim, fence: outcome.fence, fenceFloor: 0n }
}

/** Releases the lease, and returns the token of the key's next one. */
async function nextFence(held: HeldRef): Promise<bigint> {
  assert.equal((await store.release(held, call())).kind, 'released')
  return (await hold(other, newClaim(held.key))).fence
}

async function assertLost(held: HeldRef, reason: string): Promise<void> {
  const outcomes = {
    renew: await store.renew(held, call()),
    adopt: await store.adopt(adoptionOf(held), call()),
    readRecord: await store.readRecord(held, call()),
    writeRecord: await store.writeRecord(held, { value: 'stale', retainMs: TTL_MS }, call()),
  }
  const lost = { kind: 'lost', reason }
  assert.deepEqual(outcomes, { renew: lost, adopt: lost, readRecord: lost, writeRecord: lost })
}

async function assertLasts({ key }: HeldRef, ms: number): Promise<void> {
  const { remainingMs = 0 } = (await other.inspect(key, call())) ?? {}
  assert.ok(remainingMs > ms - TTL_MS / 2, `${remainingMs} ms are left of ${ms}`)
}

for (const [name, route] of Object.entries(ROUTES)) {
  describe(name, () => {
    for (const [description, position] of Object.entries(POSITIONS)) {
      test(`tokens rise and respect any floor, after a token that is ${description}`, async () => {
        const floors = [() => 0n, () => 9n, (last) => last - 1n, (last) => last + HOUR_US, (last) => last * 10n]
        for (const floorAfter of floors) {
          const former = await holdAt(position)
          const fenceFloor = floorAfter(former.fence)
          const held = await succeed(route, former, { fenceFloor })
          const summary = `the token ${held.fence}, after ${former.fence} and with the floor ${fenceFloor},`
          assert.ok(held.fence > former.fence && held.fence >= fenceFloor, `${summary} is too low`)
          assert.equal((await other.inspect(held.key, call()))?.fence, held.fence, `${summary} was not stored`)
          const next = await nextFence(held)
          assert.ok(next > held.fence, `${summary} is followed by ${next}`)
        }
      })
    }

    test('tokens rise with the clock if the counter is lost or comes from an old snapshot', async () => {
      for (const isLost of [true, false]) {
        const former = await holdAt(0n)
        await (isLost ? redis.server.send('DEL', COUNTER) : redis.server.send('SET', COUNTER, `${former.fence - 9n}`))
        assert.ok((await succeed(route, former)).fence > former.fence)
      }
    })

    test('the lease gets its whole term, which a late copy of the request does not shorten', async () => {
      for (const terms of [{ lockDelayMs: 9 * TTL_MS }, { minHoldMs: 10 * TTL_MS }]) {
        const held = await succeed(route, await holdAt(0n), terms)
        await assertLasts(held, 10 * TTL_MS)
        await store.renew({ ...held, lockDelayMs: 19 * TTL_MS }, call())
        assert.equal((await hold(store, held)).fence, held.fence)
        await assertLasts(held, 20 * TTL_MS)
      }
    })

    test('the previous token can neither use nor revoke the lease', async () => {
      const former = await holdAt(POSITIONS['an hour ahead'])
      const held = await succeed(route, former)
      await assertLost(former, 'taken')
      await assertLost({ ...held, fence: former.fence }, 'taken')
      assert.equal((await other.revokeGrant(held.key, former.fence, call())).kind, 'absent')
      assert.equal((await store.renew(held, call())).kind, 'renewed')
    })

    test('a revoked lease keeps its term, and its owner cannot get it back', async () => {
      const held = await succeed(route, await holdAt(POSITIONS['an hour ahead']))
      assert.equal((await other.revoke(held.key, { force: false }, call())).kind, 'refusing')
      assert.equal((await route(held, async () => {})).kind, 'held')
      await assertLost(held, 'revoked')
      await assertLasts(held, TTL_MS)
    })

    test('is refused if the release leaves a tombstone', async () => {
      const former = await holdAt(0n)
      const release = (options) => releaseOf(former)({ ...options, keepMs: TTL_MS })
      assert.equal((await route(newClaim(former.key), release)).kind, 'held')
      await assertLasts(former, TTL_MS)
    })

    test('is refused if the release comes from a holder that has been replaced', async () => {
      const former = await holdAt(0n)
      await other.revoke(former.key, { force: true }, call())
      const current = await hold(other, newClaim(former.key))
      assert.equal((await route(newClaim(former.key), releaseOf(former))).kind, 'held')
      assert.equal((await other.renew(current, call())).kind, 'renewed')
    })
  })
}

/** A quorum uses these to bring a member's counter up to the lease's token. Each returns the lease as it is then. */
const RAISES: Record<string, (held: HeldRef) => Promise<HeldRef>> = {
  async 'a renewal'(held) {
    assert.equal((await store.renew(held, call())).kind, 'renewed')
    return held
  },
  async 'a batch of renewals'(held) {
    await inOneBatch(store, () =>
      Promise.all([0n, held.fenceFloor].map((fenceFloor) => store.renew({ ...held, fenceFloor }, call()))),
    )
    return held
  },
  async 'an adoption'(held) {
    assert.equal((await other.adopt(adoptionOf(held), call())).kind, 'renewed')
    return { ...held, owner: 'adopter' }
  },
}

for (const [name, raise] of Object.entries(RAISES)) {
  test(`the floor of ${name} raises the next token, and never lowers it`, async () => {
    for (const position of Object.values(POSITIONS)) {
      for (const offset of [HOUR_US, -2n]) {
        const held = await holdAt(position)
        const fenceFloor = held.fence + offset
        const next = await nextFence(await raise({ ...held, fenceFloor }))
        assert.ok(next > held.fence && next > fenceFloor, `${next} follows ${held.fence} and the floor ${fenceFloor}`)
      }
    }
  })
}
