/**
 * Runs jobs on three replicas that share a SQLite file, and serves the dashboard until Ctrl-C. Run it with
 * `npm run demo:dashboard`. Set PORT to choose the port.
 */
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Lease } from 'holdfast'
import { connect } from 'holdfast/connect'
import { schedule } from 'holdfast/cron'
import { nodeDashboard } from 'holdfast/dashboard'

const directory = await mkdtemp(join(tmpdir(), 'holdfast-demo-'))
const url = `sqlite:${join(directory, 'leases.db')}`
const open = (label: string) => connect(url, { label })
const work = ({ signal }: Lease, ms: number) => sleep(ms * (0.8 + 0.4 * Math.random()), undefined, { signal })

let syncs = 0
const JOBS: Record<string, [cron: string, work: (lease: Lease) => Promise<void>]> = {
  'send-emails': ['*/2 * * * * *', (lease) => work(lease, 200)],
  'rebuild-search-index': ['*/3 * * * * *', (lease) => work(lease, Math.min(100 + performance.now() / 60, 2_000))],
  'sync-payments': [
    '*/2 * * * * *',
    async (lease) => {
      await work(lease, 400)
      if (++syncs % 7 === 3) throw new Error('the payment provider answered 502 Bad Gateway')
    },
  ],
  'backup-database': [
    '*/4 * * * * *',
    async (lease) => {
      await work(lease, 600)
      if (performance.now() % 60_000 > 35_000 || performance.now() < 12_000)
        throw Object.assign(new Error('no space left on device, write /backups/shop.dump'), { code: 'ENOSPC' })
    },
  ],
  'export-orders': ['0 3 * * *', (lease) => work(lease, 3_600_000)],
  'send-invoices': ['30 2 1 * *', (lease) => work(lease, 1_000)],
}

const replicas = await Promise.all(['web-1', 'web-2', 'web-3'].map(open))
for (const leases of replicas)
  for (const [key, [cron, run]] of Object.entries(JOBS))
    schedule(leases, key, { cron, recordErrors: true, onError() {} }, run)

const admin = await open('ada')
for (const key of Object.keys(JOBS)) while (!(await admin.history(key))) await sleep(100)
await admin.triggerJob('export-orders')
await admin.pauseJob('send-invoices', { reason: 'new tax rates' })
const migration = await admin.acquire('migrate')

// An application mounts this behind its login, and returns the name of the user from authorize().
const options = { title: 'Demo shop', refreshMs: 1_000, commandArgs: ['--store', url], authorize: () => 'you' }
const server = createServer(nodeDashboard(admin, { ...options, canRead: 'checked-by-server' })).listen(
  Number(process.env.PORT ?? 0),
  '127.0.0.1',
)
await once(server, 'listening')
console.log(`Open http://127.0.0.1:${(server.address() as AddressInfo).port}/ and press Ctrl-C to end the demo.`)

await new Promise((resolve) => process.on('SIGINT', resolve).on('SIGTERM', resolve))
server.close().closeAllConnections()
await Promise.all(replicas.map((leases) => leases.close()))
await migration.release()
await admin.close()
await rm(directory, { recursive: true, maxRetries: 5 })
