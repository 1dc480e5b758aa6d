/** Captures the error of a failed acquisition, and checks that neither it nor any event contains the password. */
import assert from 'node:assert/strict'
import { inspect } from 'node:util'
import { createLeases, type LeaseError } from '../../../src/index.js'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import type { ClientLibrary, ClientOptions, TestClient } from '../servers/redis-clients.js'

/** A substring of every test password. */
export const SECRET = 'topsecret'

export interface AttemptOptions extends RedisOptions {
  /** How long the acquisition may last, in ms. Default 0. */
  readonly waitMs?: number
  /** The call timeout is a sixth of this. Default 30 s, so that a slow machine does not cause timeouts. */
  readonly ttlMs?: number
}

/** Attempts an acquisition through an unconnected client and returns the error. */
export async function captureAcquireError(
  library: ClientLibrary,
  options: ClientOptions,
  attempt: AttemptOptions = {},
): Promise<LeaseError> {
  const lazy = library.name.startsWith('ioredis') ? { lazyConnect: true } : {}
  const client = await library.open({ ...options, connect: false, also: lazy })
  try {
    return await captureWithClient(client, attempt)
  } finally {
    library.close(client)
  }
}

export async function captureWithClient(
  client: TestClient,
  { waitMs = 0, ttlMs = 30_000, ...store }: AttemptOptions = {},
): Promise<LeaseError> {
  const events: unknown[] = []
  const leases = createLeases(redisStore(client, { trustRestart: true, ...store }), {
    ttlMs,
    observe: (event) => void events.push(event),
  })
  try {
    const lease = await leases.acquire('k', { waitMs })
    throw new assert.AssertionError({ message: `granted: ${lease.fence}` })
  } catch (error) {
    if (error instanceof assert.AssertionError) throw error
    for (const each of [error, ...events]) {
      const shown = `${inspect(each, { depth: 20, showHidden: true })}${JSON.stringify(each)}`
      assert.ok(!shown.includes(SECRET), `the password was leaked: ${shown}`)
    }
    return error as LeaseError
  } finally {
    await leases.close().catch(() => {})
  }
}
