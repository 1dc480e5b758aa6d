/** Runs the conformance suite on one client of a standalone server. */
import { after, describe, it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { MongoClient } from 'mongodb'
import { mongodbStore } from '../../../src/stores/mongodb.js'
import { conformance } from '../../../src/verification/conformance/index.js'
import { mongodbServer } from '../../support/servers/mongodb.js'

const server = await mongodbServer()
// The store must inherit none of these.
const client = await MongoClient.connect(server.url(), {
  readPreference: 'secondary',
  readConcern: { level: 'available' },
  writeConcern: { w: 0 },
  raw: true,
  promoteValues: false,
  fieldsAsRaw: { found: true },
  forceServerObjectId: true,
  serverApi: { version: '1', strict: true },
})
after(() => client.close().then(server.end))
await client.db().command({ create: 'holdfast_leases', collation: { locale: 'en', strength: 1 } })

const checks: [string, () => Promise<void>][] = []
await conformance({
  name: 'mongodb',
  test: (name, run) => checks.push([name, run]),
  // A margin would hide early expiry.
  open: async () => mongodbStore(client.db(), { maxClockSkewMs: 0 }),
  wait: (ms) => sleep(ms),
  ttlMs: 1_000,
})
describe('conformance', { concurrency: 8 }, () => {
  for (const [name, run] of checks) it(name, run)
})
