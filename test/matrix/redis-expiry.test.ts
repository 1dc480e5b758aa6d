/** Redis 7.2.4 passes a Lua number that is a multiple of 100,000,000 to a command in exponent notation. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { newClaim, newKey } from '../support/checks/grant-routes.js'
import { hold } from '../support/core/claims.js'
import { RedisContext } from '../support/redis/context.js'
import { redisServer } from '../support/servers/redis.js'

const EXPIRY_MS = 100_000_000
const call = { signal: new AbortController().signal }
const redis = new RedisContext(await redisServer({ toolchain: 'redis72' }))
after(() => redis.end())

async function assertLasts(key: string): Promise<void> {
  assert.ok(Number(await redis.server.send('PTTL', key)) > EXPIRY_MS - 60_000)
}

test('a plain key gets such a minimum hold', async () => {
  const store = await redis.store({ store: { plainKey: () => 'plain' } })
  await hold(store, newClaim(newKey(), { minHoldMs: EXPIRY_MS }))
  await assertLasts('plain')
})

test("a holder's repeated request gets such a minimum hold", async () => {
  const store = await redis.store()
  const held = await hold(store, newClaim({ namespace: 'n', name: 'repeated' }))
  await hold(store, { ...held, minHoldMs: EXPIRY_MS })
  await assertLasts('holdfast:lease:n:repeated')
})

test('an adoption gets such a TTL and lock delay', async () => {
  const store = await redis.store()
  const held = await hold(store, newClaim({ namespace: 'n', name: 'adopted' }))
  const adoption = { ...held, lockDelayMs: EXPIRY_MS - held.ttlMs, newOwner: 'next', state: '' }
  assert.equal((await store.adopt?.(adoption, call))?.kind, 'renewed')
  await assertLasts('holdfast:lease:n:adopted')
})
