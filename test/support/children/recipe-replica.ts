/**
 * A replica of the fencing guide's job. Each line of input schedules it for one time, which stands for a night. The
 * first attempt at that time sends `signal` to its own process, before or after the statement `at`.
 */
import { writeSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { Kysely, PostgresDialect } from 'kysely'
import pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { kyselyTransactions, postgresGuard } from '../../../src/fencing/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { edited, example, runExample } from '../repository/manual.js'

const [url] = process.argv.slice(2)
const report = (event: string, details = {}) => writeSync(1, `${JSON.stringify({ event, ...details })}\n`)
const leases = await connect(`${url}?locks=table`, { onWarning() {} })
await leases.check()

let fault: { when: 'before' | 'after'; at: string; signal: NodeJS.Signals } | undefined
const pool = new pg.Pool({ connectionString: url })
pool.on('connect', (client) => {
  const query = client.query.bind(client)
  const strike = (when: string, sql: string) => {
    if (fault?.when !== when || sql !== fault.at) return
    const { signal } = fault
    fault = undefined
    report('fault')
    process.kill(process.pid, signal)
  }
  client.query = async (sql, params) => {
    strike('before', sql)
    const result = await query(sql, params)
    strike('after', sql)
    return result
  }
})

let job: ReturnType<typeof schedule> | undefined
report('ready')
for await (const line of createInterface({ input: process.stdin })) {
  const night = JSON.parse(line)
  await job?.stop()
  const at = new Date(Date.now() + 2_000)
  const cron = night.cron ?? `${at.getUTCSeconds()} ${at.getUTCMinutes()} ${at.getUTCHours()} * * *`
  const code = edited(example('guides/fencing', "Commit a job's work once", 'js'), /^const pool.*/m, '')
  await runExample(night.hasNoMarker ? edited(code, /once\(lease, run/, 'write(lease') : code, {
    leases,
    pool,
    Kysely,
    PostgresDialect,
    kyselyTransactions,
    postgresGuard: (given) => postgresGuard(given, { idleMs: 3_000 }),
    schedule(_leases, key, options, work) {
      // The guide's pause before a retry is minutes long.
      const quick = { ...options, cron, timeZone: 'UTC', ttlMs: 3_000, retryDelayMs: undefined }
      job = schedule(leases, key, quick, async (lease, run) => {
        fault = run.attempt === 1 && !run.triggered ? night.fault : undefined
        try {
          await work(lease, { ...run, plannedAt: new Date(night.plannedAt) })
          report('returned')
        } catch (error) {
          report('threw', { error: String(error) })
          throw error
        }
      })
    },
  })
  report('scheduled', { cron })
}
process.exit()
