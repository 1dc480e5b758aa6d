/**
 * The conformance suite through each driver, over TLS and with minimal permissions. Older versions share one plain run.
 */

import { after } from 'node:test'
import { IS_SAMPLE } from '../../support/host/sample.js'
import { conformanceOf, conformanceSharedBy, redisHarness } from '../../support/redis/harness.js'
import { redisServer } from '../../support/servers/redis.js'
import { MINIMUM_ACL } from '../../support/servers/redis-acl.js'
import { CLIENTS, NEWEST_CLIENTS } from '../../support/servers/redis-clients.js'

const server = await redisServer({ tls: true })
after(() => server.end())
await server.send('ACL', 'SETUSER', 'leases', 'on', '>secret', ...MINIMUM_ACL)
const access = {
  port: server.tlsPort ?? 0,
  host: 'localhost',
  tls: { ca: server.ca ?? '' },
  username: 'leases',
  password: 'secret',
}
const newest = await Promise.all(NEWEST_CLIENTS.map((library) => redisHarness(library.name, server, library, access)))
const older = await Promise.all(
  CLIENTS.filter((library) => !NEWEST_CLIENTS.includes(library)).map((library) =>
    redisHarness(library.name, server, library),
  ),
)
// In a sample, these drivers share one run too. `matrix/redis` runs the whole suite through each.
await Promise.all([IS_SAMPLE ? conformanceSharedBy(newest) : conformanceOf(newest), conformanceSharedBy(older, 4)])
