/** A server that hangs carries out a claim when it goes on: by then nobody wants it, and who asked may be gone. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { ownerAt, redisFixture } from '../../support/redis/fixture.js'
import { redisServer } from '../../support/servers/redis.js'
import { type ClientLibrary, loadDrivers, NEWEST_CLIENTS } from '../../support/servers/redis-clients.js'
import { until } from '../../support/until.js'

/** For as long the claim may be granted late, and would the key stay taken then. */
const TTL_MS = 20_000
/** Long enough for the connection to be given up, so that what is asked next goes elsewhere. */
const CALL_MS = 2_200

async function claimedWhileHung(library: ClientLibrary): Promise<void> {
  const server = await redisServer()
  const fixture = await redisFixture(server, library, { ttlMs: TTL_MS, callTimeoutMs: CALL_MS })
  try {
    const warm = await fixture.leases.acquire('warm')
    await warm.release()
    server.pause()
    await assert.rejects(fixture.leases.acquire('k', { waitMs: 0 }), { code: 'ERR_LEASE_UNAVAILABLE' })
    await fixture.end()
    server.resume()
    await until(
      'the claim was granted',
      async () => BigInt(`${await server.send('GET', 'holdfast:fence')}`) > warm.fence,
    )
    assert.equal(await ownerAt(server, 'k'), null)
  } finally {
    server.resume()
    await server.end()
  }
}

await loadDrivers()

describe('a claim that nobody waits for any more is granted late', { concurrency: true }, () => {
  for (const library of NEWEST_CLIENTS)
    test(`${library.name}: it is let go at once, although its client is closed`, () => claimedWhileHung(library))
})
