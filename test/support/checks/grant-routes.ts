/**
 * The rules about tokens, expiry and revocation, on every route to a grant. Stores have shortcuts for batches,
 * handovers and repeated requests, and each of them must keep every rule.
 *
 * On a new server, the clock alone makes tokens rise. These tests also put the tokens ahead of the clock, where only
 * the store's counter can.
 */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { AcquireOutcome, Adoption, Claim, HeldRef, ReleaseOptions, Store } from '../../../src/store.js'
import { hold, plainClaim } from '../core/claims.js'

export interface Clients {
  /** The client of the previous holder. */
  readonly store: Required<Store>
  readonly other: Required<Store>
}

/** Asks `store` for a key that is held. `release` sends the request with which the previous holder leaves. */
export type Route = (
  clients: Clients,
  claim: Claim,
  release: (options?: Partial<ReleaseOptions>) => Promise<unknown>,
) => Promise<AcquireOutcome>

export interface RouteSite {
  readonly routes: Record<string, Route>
  /** The previous holder's tokens, by description. With 0, it has the store's ordinary token. */
  readonly positions?: Record<string, bigint>
  /** Called before each round. In a new namespace, the clients' tokens must be unaffected by earlier rounds. */
  open(): Clients | Promise<Clients>
  /** Lets virtual time pass until a test has ended. */
  run?(work: Promise<void>): Promise<void>
}

const TTL_MS = 60_000
/** An hour, for a store whose tokens are times. No test takes so long that the clock could reach such a floor. */
const FAR = 3_600_000_000n
const AHEAD = BigInt(Date.now()) * 1000n + FAR
export const POSITIONS = { ordinary: 0n, 'ahead of the clock': AHEAD }

const call = () => ({ signal: new AbortController().signal })
let count = 0

export const newKey = () => ({ namespace: `routes-${count++}`, name: 'k' })
export const newClaim = (key: Claim['key'], terms: Partial<Claim> = {}): Claim =>
  plainClaim(`owner-${count++}`, { key, ttlMs: TTL_MS, ...terms })

export async function enqueue(client: Store, claim: Claim): Promise<Claim> {
  const waiter = { ...claim, queue: true }
  const outcome = await client.acquire(waiter, call())
  assert.ok(outcome.kind === 'held' && outcome.queued, 'a waiter was not queued')
  return waiter
}

export const ROUTES: Record<string, Route> = {
  async 'a single request'({ store }, claim, release) {
    await release()
    return store.acquire(claim, call())
  },
  async 'a repeated request'({ store }, claim, release) {
    await release()
    const first = await store.acquire(claim, call())
    return first.kind === 'granted' ? store.acquire(claim, call()) : first
  },
}

export const HANDOVER: Record<string, Route> = {
  async 'a handover'({ store }, claim, release) {
    const waiter = store.traits.order === 'fifo' ? await enqueue(store, claim) : claim
    const [, outcome] = await Promise.all([release({ hasSuccessor: true }), store.acquire(waiter, call())])
    return outcome
  },
}

export const QUEUE_ROUTES: Record<string, Route> = {
  async 'the first of two waiters'({ store, other }, claim, release) {
    const waiter = await enqueue(store, claim)
    const next = await enqueue(other, newClaim(claim.key))
    await release()
    return store.acquire(waiter, call()).finally(() => other.release(next, call()))
  },
  async 'a waiter whose predecessor has left'({ store, other }, claim, release) {
    const predecessor = await enqueue(other, newClaim(claim.key))
    const waiter = await enqueue(store, claim)
    await other.release(predecessor, call())
    await release()
    return store.acquire(waiter, call())
  },
}

/** A new key and its first holder. */
export class Round {
  readonly clients: Clients
  readonly former: Claim & HeldRef

  constructor(clients: Clients, former: Claim & HeldRef) {
    this.clients = clients
    this.former = former
  }

  static async begin(site: RouteSite, position: bigint): Promise<Round> {
    const clients = await site.open()
    return new Round(clients, await hold(clients.store, newClaim(newKey(), { fenceFloor: position })))
  }

  /** Asks for the key by the route, while the first holder releases it. */
  ask(route: Route, claim: Claim, keepMs = 0): Promise<AcquireOutcome> {
    const release = (options = {}) => this.clients.store.release(this.former, { ...call(), keepMs, ...options })
    return route(this.clients, claim, release)
  }

  async succeed(route: Route, terms: Partial<Claim> = {}): Promise<Claim & HeldRef> {
    const claim = newClaim(this.former.key, terms)
    const outcome = await this.ask(route, claim)
    assert.ok(outcome.kind === 'granted', 'a released key was refused')
    return { ...claim, fence: outcome.fence, fenceFloor: 0n }
  }

  /** Releases the lease, and returns the token of the key's next one. */
  async nextFence(held: HeldRef): Promise<bigint> {
    const { store, other } = this.clients
    assert.equal((await store.release(held, call())).kind, 'released')
    return (await hold(other, newClaim(held.key))).fence
  }

  async assertLost(held: HeldRef): Promise<void> {
    const { store, other } = this.clients
    const kinds = {
      writeRecord: (await store.writeRecord(held, { value: 'stale', retainMs: TTL_MS }, call())).kind,
      readRecord: (await store.readRecord(held, call())).kind,
      renew: (await store.renew(held, call())).kind,
      adopt: (await other.adopt(adoptionOf(held, ''), call())).kind,
    }
    assert.deepEqual(kinds, { writeRecord: 'lost', readRecord: 'lost', renew: 'lost', adopt: 'lost' })
  }

  async assertLasts(ms: number): Promise<void> {
    const { remainingMs = 0 } = (await this.clients.other.inspect(this.former.key, call())) ?? {}
    assert.ok(remainingMs > ms - TTL_MS / 2, `${remainingMs} ms are left of ${ms}`)
  }

  /** Detaches the first holder's lease and adopts it. Returns the request, and the lease of the new owner. */
  async adopt(terms: Partial<HeldRef> = {}): Promise<[Adoption, HeldRef]> {
    const { store } = this.clients
    const adoption = adoptionOf({ ...this.former, ...terms }, (await store.detach?.(this.former, call())) ?? '')
    assert.equal((await store.adopt(adoption, call())).kind, 'renewed')
    return [adoption, { ...this.former, owner: adoption.newOwner }]
  }
}

function adoptionOf(held: HeldRef, state: string): Adoption {
  return { ...held, newOwner: `adopter-${count++}`, life: 'outlives-process', state }
}

const FLOORS: readonly ((last: bigint) => bigint)[] = [
  () => 0n,
  () => 9n,
  (last) => last - 1n,
  (last) => last + FAR,
  (last) => last * 10n,
]

const testOn = (site: RouteSite) => (name: string, body: () => Promise<void>) =>
  test(name, () => (site.run ? site.run(body()) : body()))

function routeTests(site: RouteSite, route: Route): void {
  const test = testOn(site)
  for (const [description, position] of Object.entries(site.positions ?? POSITIONS)) {
    test(`tokens rise and respect any floor, after a token that is ${description}`, async () => {
      for (const floorAfter of FLOORS) {
        const round = await Round.begin(site, position)
        const last = round.former.fence
        const fenceFloor = floorAfter(last)
        const held = await round.succeed(route, { fenceFloor })
        const summary = `the token ${held.fence}, after ${last} and with the floor ${fenceFloor},`
        assert.ok(held.fence > last && held.fence >= fenceFloor, `${summary} is too low`)
        assert.equal((await round.clients.store.renew(held, call())).kind, 'renewed', `${summary} was not stored`)
        const next = await round.nextFence(held)
        assert.ok(next > held.fence, `${summary} is followed by ${next}`)
      }
    })
  }

  test('the lease gets its lock delay', async () => {
    const round = await Round.begin(site, 0n)
    await round.succeed(route, { lockDelayMs: 9 * TTL_MS })
    await round.assertLasts(10 * TTL_MS)
  })

  test('the previous token can neither use nor revoke the lease', async () => {
    const round = await Round.begin(site, AHEAD)
    const { former, clients } = round
    const held = await round.succeed(route)
    await round.assertLost(former)
    assert.equal((await clients.other.revokeGrant(held.key, former.fence, call())).kind, 'absent')
    assert.equal((await clients.store.renew(held, call())).kind, 'renewed')
    await round.assertLost({ ...held, fence: former.fence })
  })

  test('a revoked lease keeps its term, and its owner cannot get it back', async () => {
    const round = await Round.begin(site, AHEAD)
    const { store, other } = round.clients
    const held = await round.succeed(route)
    assert.equal((await other.revoke(held.key, { force: false }, call())).kind, 'refusing')
    for (const queue of [false, true]) assert.equal((await store.acquire({ ...held, queue }, call())).kind, 'held')
    await round.assertLost(held)
    await round.assertLasts(TTL_MS)
  })

  test('is refused if the release leaves a tombstone', async () => {
    const round = await Round.begin(site, 0n)
    assert.equal((await round.ask(route, newClaim(round.former.key), TTL_MS)).kind, 'held')
    await round.assertLasts(TTL_MS)
  })

  test('is refused if the release comes from a holder that has been replaced', async () => {
    const round = await Round.begin(site, 0n)
    const { key } = round.former
    const { other } = round.clients
    await other.revoke(key, { force: true }, call())
    const current = await hold(other, newClaim(key))
    assert.equal((await round.ask(route, newClaim(key))).kind, 'held')
    assert.equal((await other.renew(current, call())).kind, 'renewed')
  })
}

/** The requests with which a holder raises the counter. Each returns the lease as it is afterwards. */
const RAISES: Record<string, (round: Round, fenceFloor: bigint) => Promise<HeldRef>> = {
  async 'a renewal'({ clients, former }, fenceFloor) {
    assert.equal((await clients.store.renew({ ...former, fenceFloor }, call())).kind, 'renewed')
    return former
  },
  async 'one of several renewals'({ clients, former }, floor) {
    await Promise.all([0n, 0n, floor].map((fenceFloor) => clients.store.renew({ ...former, fenceFloor }, call())))
    return former
  },
  async 'a renewal that a late copy of the acquire request follows'({ clients, former }, fenceFloor) {
    await clients.store.renew({ ...former, fenceFloor }, call())
    return hold(clients.store, former)
  },
  'an adoption': async (round, fenceFloor) => (await round.adopt({ fenceFloor }))[1],
}

function holderTests(site: RouteSite): void {
  const test = testOn(site)
  for (const [name, raise] of Object.entries(RAISES)) {
    test(`the floor of ${name} raises the next token, and never lowers it`, async () => {
      for (const position of Object.values(site.positions ?? POSITIONS)) {
        for (const offset of [FAR, -2n]) {
          const round = await Round.begin(site, position)
          const { fence } = round.former
          const next = await round.nextFence(await raise(round, fence + offset))
          assert.ok(next > fence && next > fence + offset, `${next} follows ${fence} and the floor ${fence + offset}`)
        }
      }
    })
  }

  test('a late copy of the acquire request keeps the token, and does not shorten the lease', async () => {
    const { store, other } = await site.open()
    const held = await hold(store, newClaim(newKey(), { lockDelayMs: 9 * TTL_MS }))
    assert.equal((await hold(store, { ...held, lockDelayMs: 0, fenceFloor: AHEAD })).fence, held.fence)
    await new Round({ store, other }, held).assertLasts(10 * TTL_MS)
  })

  test('a late copy of an adoption neither shortens the lease nor frees it after a revocation', async () => {
    const round = await Round.begin(site, AHEAD)
    const { store, other } = round.clients
    const [adoption, held] = await round.adopt({ lockDelayMs: 9 * TTL_MS })
    assert.equal((await store.adopt({ ...adoption, lockDelayMs: 0 }, call())).kind, 'renewed')
    await round.assertLasts(10 * TTL_MS)
    await other.revoke(held.key, { force: false }, call())
    assert.deepEqual(await store.adopt(adoption, call()), { kind: 'lost', reason: 'revoked' })
    assert.equal((await other.acquire(newClaim(held.key), call())).kind, 'held')
    await round.assertLasts(10 * TTL_MS)
  })
}

/** For a store that supports floors, lock delays, revocation, records and adoption. */
export function grantRouteTests(site: RouteSite): void {
  for (const [name, route] of Object.entries(site.routes)) describe(name, () => routeTests(site, route))
  describe('a lease that is held', () => holderTests(site))
}
