/** The whole suite through each client library. Skipped visibly where there is no server. */
import { after } from 'node:test'
import { conformanceOf, redisHarness } from '../../support/redis-harness.js'
import { redisServer } from '../../support/servers/redis.js'
import { CLIENTS } from '../../support/servers/redis-clients.js'

const server = await redisServer()
after(() => server.end())
await conformanceOf(await Promise.all(CLIENTS.map((library) => redisHarness(library.name, server, library))))
