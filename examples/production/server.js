/** Starts the service, and stops it within 30 seconds. See `README.md`. */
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
  if (error instanceof LeaseError) response.set('Retry-After', '1').sendStatus(503)
  else response.sendStatus(error.status ?? 500)
})

// A wrong password or a missing privilege ends the process here, which stops the deploy.
await leases.check()
const schema = await readFile(new URL('schema.sql', import.meta.url), 'utf8')
// Overrides the pool's timeout of 30 s, which would free the key while the migration still runs.
const migration = { text: schema, query_timeout: 600_000 }
await leases.run('migrations', { waitMs: 600_000 }, () => pool.query(migration))

await once(server.listen(Number(process.env.PORT ?? 3000), process.env.HOST ?? '127.0.0.1'), 'listening')
scheduleReport()
logger.info(server.address(), 'listening')

async function shutDown() {
  // 1. Take no new requests, and give those in progress 2 s to get their keys.
  const served = once(server.close(), 'close')
  await Promise.race([served, sleep(2_000)])
  // 2. Give the job and the requests 15 s to finish. Work that then ignores its
  //    signal keeps its key for up to one TTL, 10 s.
  const closed = leases.close({ drainMs: 15_000 }).catch((error) => logger.error(error))
  await Promise.race([Promise.all([closed, served]), sleep(25_000)])
  // 3. End the pool last, because releasing a key needs it. A query that hangs
  //    must not delay the exit.
  await Promise.race([pool.end(), sleep(1_000)])
  logger.info('stopped')
  process.exit()
}

let stopping
for (const signal of ['SIGTERM', 'SIGINT']) process.on(signal, () => (stopping ??= shutDown()))
