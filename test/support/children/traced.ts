/** Takes leases on an instrumented client, which the application uses too. Arguments: KIND URL MODE. */
import { createRequire } from 'node:module'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { openTelemetry } from '../../../src/integrations/opentelemetry/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { mysqlStore, mysqlTableStore } from '../../../src/stores/mysql.js'
import { postgresStore, postgresTableStore } from '../../../src/stores/postgres.js'
import { redisStore } from '../../../src/stores/redis.js'

const require = createRequire(import.meta.url)
const [kind, url, mode] = process.argv.slice(2)
const tracer = require('@opentelemetry/api').trace.getTracer('app')

// The pools have one connection, which the store opens, and for which the application has to wait.
const pgPool = () => new (require('pg').Pool)({ connectionString: url, max: 1 })
const mysqlPool = () => require('mysql2/promise').createPool({ uri: url, connectionLimit: 1 })
const onPool = (pool, createStore) => ({
  leases: createLeases(createStore(pool)),
  async query(text) {
    // mysql2's `pool.query()` sends its statement from another caller's context, even without holdfast.
    const lent = text === 'app alone' ? undefined : await pool.getConnection?.()
    await (lent ?? pool).query(`SELECT '${text}'`).finally(() => lent?.release())
  },
})
const onRedis = async (client) => {
  await inSpan('startup', () => client.connect())
  return { leases: createLeases(redisStore(client)), query: (text) => client.get(text) }
}
const open = {
  'pg table': () => onPool(pgPool(), postgresTableStore),
  'pg wrapper': () => onPool(pgPool(), (_, own = pgPool()) => postgresTableStore({ query: own.query.bind(own) })),
  'pg session': () => onPool(pgPool(), () => postgresStore(() => new (require('pg').Client)(url))),
  'mysql table': () => onPool(mysqlPool(), mysqlTableStore),
  'mysql session': () => onPool(mysqlPool(), () => mysqlStore(() => require('mysql2').createConnection(url))),
  ioredis: () => onRedis(new (require('ioredis'))(url, { lazyConnect: true })),
  redis: () => onRedis(require('redis').createClient({ url })),
  url: async () => ({ leases: await connect(url), query() {} }),
  thread: async () => ({ leases: await connect(url, { heartbeat: 'thread' }), query() {} }),
}[kind]
const inSpan = (name, work) => tracer.startActiveSpan(name, (span) => Promise.resolve(work()).finally(() => span.end()))
const { leases, query } = await open()

const stop = openTelemetry(leases)
if (mode === 'stopped') stop()

const request = () =>
  inSpan('request', () => leases.run('hot', (lease) => Promise.all([query('app in lease'), lease.renew()])))
await request()
await Promise.all(Array.from({ length: 19 }, request))
await Promise.all([leases.inspect('hot'), query('app alone'), leases.inspect('hot'), query('app alone')])
await new Promise((resolve) => {
  const job = schedule(leases, `job ${process.pid}`, { cron: '* * * * * *', timeZone: 'UTC' }, async () => {
    await query('app in job')
    resolve(job.stop())
  })
})
await leases.close()
process.exit()
