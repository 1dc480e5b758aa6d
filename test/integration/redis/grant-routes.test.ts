/** The acquire script has a shortcut for free keys, and several branches for batches, queues and repeated requests. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { freePort } from '../../../lab/torture/servers/ports.js'
import type { Claim, Store } from '../../../src/store.js'
import {
  type Clients,
  enqueue,
  grantRouteTests,
  HANDOVER,
  newClaim,
  newKey,
  POSITIONS,
  QUEUE_ROUTES,
  ROUTES,
  Round,
  type Route,
  type RouteSite,
} from '../../support/checks/grant-routes.js'
import { hold } from '../../support/core/claims.js'
import { inOneBatch } from '../../support/redis/batch.js'
import { RedisContext } from '../../support/redis/context.js'
import { assertWaits, CHECKED } from '../../support/redis/promotion.js'
import { establishedRedis, type RedisServer, redisServer } from '../../support/servers/redis.js'

const redis = new RedisContext(await redisServer())
const { server } = redis
after(() => redis.end())
const [store, other] = [await redis.store(), await redis.store()] as Required<Store>[]
const call = () => ({ signal: new AbortController().signal })

const COUNTER = 'holdfast:fence'
const queueOf = ({ key }: Claim) => `holdfast:line:${key.namespace}:${key.name}`

// A script that the server has yet to load is sent again, after the requests that should follow it.
await store.release(await hold(store, newClaim(newKey())), call())
const BUSY = await hold(other, newClaim(newKey(), { ttlMs: 3_600_000 }))

/** Sends the claim in one batch with other requests. The outcome is that of its last copy. */
const batch =
  (requestsFor: (claim: Claim) => Claim[]): Route =>
  async ({ store }, claim, release) => {
    await release()
    const requests = requestsFor(claim)
    const outcomes = await inOneBatch(store, () => Promise.all(requests.map((each) => store.acquire(each, call()))))
    return outcomes[requests.lastIndexOf(claim)]
  }

/** Returns a request for a new key that has the same terms. */
const like = (claim: Claim, changes: Partial<Claim> = {}): Claim => ({ ...claim, key: newKey(), ...changes })

const routesOn = (server: RedisServer, busy: Claim): Record<string, Route> => ({
  ...ROUTES,
  ...HANDOVER,
  ...QUEUE_ROUTES,
  'a batch of free keys': batch((claim) => [like(claim), claim, like(claim)]),
  'a batch with different labels': batch((claim) => [like(claim, { label: 'other' }), claim]),
  'a batch with different floors': batch((claim) => [
    like(claim, { fenceFloor: 0n }),
    claim,
    like(claim, { fenceFloor: 1n }),
  ]),
  'a batch with a held key': batch((claim) => [like(claim, { key: busy.key }), claim]),
  'a batch that repeats another request': batch((claim) => [...Array(2).fill(like(claim)), claim]),
  'a batch that repeats the request': batch((claim) => [claim, claim]),
  async 'a newcomer that passes a dead waiter'({ store, other }, claim, release) {
    await enqueue(other, newClaim(claim.key))
    await release()
    // An entry is `<owner> <expiry> <channel> <label>`, so this one has expired.
    await server.send('HSET', queueOf(claim), 1, 'dead 1 - -')
    return store.acquire(claim, call())
  },
  async 'a newcomer that finds an empty queue'({ store }, claim, release) {
    await release()
    await server.send('HSET', queueOf(claim), 'swept', 1)
    return store.acquire(claim, call())
  },
})

const site: RouteSite = {
  routes: routesOn(server, BUSY),
  // The scripts compute with decimal strings, and with numbers where those are exact.
  positions: {
    ...POSITIONS,
    '2^53': 2n ** 53n,
    'the highest with 16 digits': 10n ** 16n - 1n,
    'above 2^62, with a carry': 4_700_000_000_000_000_999n,
  },
  async open() {
    await server.send('DEL', COUNTER)
    return { store, other }
  },
}

grantRouteTests(site)

for (const [name, route] of Object.entries(site.routes)) {
  test(`${name}: tokens rise with the clock if the counter is lost or comes from an old snapshot`, async () => {
    for (const isLost of [true, false]) {
      const round = await Round.begin(site, 0n)
      const { fence } = round.former
      await (isLost ? server.send('DEL', COUNTER) : server.send('SET', COUNTER, `${fence - 9n}`))
      assert.ok((await round.succeed(route)).fence > fence)
    }
  })
}

test('no route grants a free key after a promotion', async (t) => {
  const promoted = new RedisContext(await establishedRedis())
  t.after(() => promoted.end())
  const clients = { store: await promoted.store(CHECKED), other: await promoted.store() } as Clients
  // Setting up a route needs a lease, and loads the scripts.
  await clients.other.release(await hold(clients.other, newClaim(newKey())), call())
  const busy = await hold(clients.other, newClaim(newKey()))
  await promoted.server.send('REPLICAOF', '127.0.0.1', await freePort())
  await promoted.server.send('REPLICAOF', 'NO', 'ONE')
  for (const [name, route] of Object.entries(routesOn(promoted.server, busy))) {
    const round = new Round(clients, await hold(clients.other, newClaim(newKey())))
    await t.test(name, async () => void assertWaits(await round.ask(route, newClaim(round.former.key))))
  }
})
