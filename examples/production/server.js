/** Starts the service, and stops it within 30 seconds. */
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import express from 'express'
import { LeaseError } from 'holdfast'
import { admin } from './admin.js'
import { orders } from './orders.js'
import { scheduleReport } from './report.js'
import { leases, logger, pool } from './services.js'

const app = express()
const server = createServer(app)

app.use((_request, response, next) => {
  // A client that keeps using its connection would otherwise delay the shutdown.
  if (!server.listening) response.set('Connection', 'close')
  next()
})
app.get('/healthz', (_request, response) => response.sendStatus(200))
app.use('/orders', orders)
app.use('/admin', admin)
app.use((error, _request, response, _next) => {
  logger.error(error)
  // The message can contain host names, so the client gets only the status.
  if (error instanceof LeaseError)
    response.set('Retry-After', '1').sendStatus(503)
  else response.sendStatus(error.status ?? 500)
})

await leases.check()
const schema = await readFile(new URL('schema.sql', import.meta.url), 'utf8')
// The pool's timeout of 30 s would free the key while the migration still runs.
const migration = { text: schema, query_timeout: 600_000 }
await leases.run('migrations', { waitMs: 600_000 }, () => pool.query(migration))

const { PORT = 3000, HOST = '127.0.0.1' } = process.env
await once(server.listen(Number(PORT), HOST), 'listening')
const job = scheduleReport()
logger.info(server.address(), 'listening')

async function shutDown() {
  // 1. Take no new work, and give the requests and the job 15 s to finish.
  const finished = Promise.all([once(server.close(), 'close'), job.stop()])
  await Promise.race([finished, sleep(15_000)])
  // 2. Abort the work that is left. If it ignores its signal, it keeps its key
  //    for up to one TTL, 10 s.
  const closed = leases.close().catch((error) => logger.error(error))
  await Promise.race([Promise.all([closed, finished]), sleep(10_000)])
  // 3. End the pool last, because the work needs it. A query can hang.
  await Promise.race([pool.end(), sleep(1_000)])
  logger.info('stopped')
  process.exit()
}

let stopping
for (const signal of ['SIGTERM', 'SIGINT'])
  process.on(signal, () => (stopping ??= shutDown()))
