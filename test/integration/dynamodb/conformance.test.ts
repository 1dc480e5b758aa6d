import { after, describe, it } from 'node:test'
import { setTimeout as wait } from 'node:timers/promises'
import { DynamoDBClient } from '@aws-sdk/client-dynamodb'
import { dynamodbStore } from '../../../src/stores/dynamodb.js'
import { conformance } from '../../../src/verification/conformance/index.js'
import { IS_SAMPLE } from '../../support/host/sample.js'
import { dynamodbServer } from '../../support/servers/dynamodb.js'
import { until } from '../../support/waiting/until.js'

const server = await dynamodbServer()
const client = new DynamoDBClient({ endpoint: server.endpoint() })
after(() => server.end())
await until('the table exists', () => server.createTable('sorted', 'pk', 'sk').then(() => true))

const suites = new Map()
const TABLES = [{ table: server.table }, { table: 'sorted', partitionKey: 'pk', sortKey: 'sk' }]
for (const table of TABLES.slice(0, IS_SAMPLE ? 1 : undefined)) {
  // An allowance for skew would hide early expiry.
  const options = { ...table, maxClockSkewMs: 0 }
  const checks: [string, () => Promise<void>][] = []
  await conformance({
    name: 'dynamodb',
    test: (check, run) => checks.push([check, run]),
    ttlMs: 2_000,
    slackMs: 2_100,
    wait,
    open: async () => dynamodbStore(client, options),
    // Only replies to writes are lost, and a call is cancelled no earlier. Before its write, it rightly has no effect.
    async lostReply() {
      let isLosing = false
      let timeout = new AbortController()
      async function send(command, sendOptions) {
        const output = await client.send(command, sendOptions)
        if (!isLosing || !command.input.Item) return output
        timeout.abort()
        throw timeout.signal.reason
      }
      const store = dynamodbStore({ send }, options)
      for (const name of ['acquire', 'renew', 'release']) {
        const method = store[name]
        store[name] = (ref, call) => {
          timeout = new AbortController()
          return method(ref, isLosing ? { ...call, signal: timeout.signal } : call)
        }
      }
      return { store, lose: () => (isLosing = true), heal: () => (isLosing = false) }
    },
  })
  suites.set(table.table, checks)
}
for (const [table, checks] of suites)
  describe(`conformance on the table ${table}`, { concurrency: 16 }, () => {
    for (const [name, run] of checks) it(name, run)
  })
