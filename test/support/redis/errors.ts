/** What an acquisition is refused with, and that it tells nobody's secrets. */
import assert from 'node:assert/strict'
import { inspect } from 'node:util'
import { createLeases, type LeaseError } from '../../../src/index.js'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import type { ClientLibrary, ClientOptions, TestClient } from '../servers/redis-clients.js'

/** In every password that a test gives. */
export const SECRET = 'topsecret'

export interface Asking extends RedisOptions {
  /** How long the acquisition may last, in ms. Default 0. */
  readonly waitMs?: number
  /** A sixth of it is how long an answer may take. Default 30 s: a busy machine shall not silence a server that answers. */
  readonly ttlMs?: number
}

/** The application's own client is not connected. */
export async function refusal(
  library: ClientLibrary,
  options: ClientOptions,
  asking: Asking = {},
): Promise<LeaseError> {
  const lazy = library.name.startsWith('ioredis') ? { lazyConnect: true } : {}
  const client = await library.open({ ...options, connect: false, also: lazy })
  try {
    return await refusalOf(client, asking)
  } finally {
    library.close(client)
  }
}

export async function refusalOf(
  client: TestClient,
  { waitMs = 0, ttlMs = 30_000, ...store }: Asking = {},
): Promise<LeaseError> {
  const told: unknown[] = []
  const leases = createLeases(redisStore(client, { trustRestart: true, ...store }), {
    ttlMs,
    observe: (event) => void told.push(event),
  })
  try {
    const lease = await leases.acquire('k', { waitMs })
    throw new assert.AssertionError({ message: `granted: ${lease.fence}` })
  } catch (error) {
    if (error instanceof assert.AssertionError) throw error
    for (const each of [error, ...told]) {
      const shown = `${inspect(each, { depth: 20, showHidden: true })}${JSON.stringify(each)}`
      assert.ok(!shown.includes(SECRET), `it shows the password: ${shown}`)
    }
    return error as LeaseError
  } finally {
    await leases.close().catch(() => {})
  }
}
