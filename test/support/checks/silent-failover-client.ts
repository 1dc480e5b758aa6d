/** The process that `silent-failover.ts` cuts off. Each client holds a lease, and takes two short ones a second. */
import { once } from 'node:events'
import { createRequire } from 'node:module'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { redirectSockets } from '../../../lab/torture/worker/redirect.js'

const RENEW_EVERY_MS = 3_333
const WAIT = { waitMs: 90_000 }

const [{ config, proxyPort }] = await once(process, 'message')
process.on('disconnect', () => process.exit())
redirectSockets(proxyPort)
const { urls, namespace, clients, sharesPool, root } = config
const load = (subpath: string) => import(pathToFileURL(`${root}/${manifest.exports[subpath].default}`).href)
const manifest = createRequire(import.meta.url)(`${root}/package.json`)

async function open(options) {
  if (!sharesPool) return (await load('./connect')).connect(urls, options)
  const { createLeases } = await load('.')
  const [url] = urls[0].split('?')
  if (url.startsWith('mysql')) {
    const pool = (await import('mysql2/promise')).createPool(url)
    return createLeases((await load('./mysql')).mysqlTableStore(pool), options)
  }
  const pool = new (await import('pg')).default.Pool({ connectionString: url }).on('error', () => {})
  return createLeases((await load('./postgres')).postgresTableStore(pool), options)
}

async function warmUp(index: number) {
  const messages = new Set<string>()
  const onWarning = ({ code, message }) => void messages.add(`${code}: ${message}`)
  const leases = await open({ namespace: `${namespace}-${index}`, waitForStore: true, onWarning })
  await leases.run('warm-up', WAIT, () => {})
  return { leases, messages }
}

/** The clients' renewals are spread over one interval. The first is about to renew when the outage begins. */
async function start({ leases, messages }, index: number) {
  await sleep((index * RENEW_EVERY_MS) / clients)
  const lease = await leases.acquire('held', WAIT)
  messages.clear()
  let calls = 0
  let onGrant = () => {}
  setInterval(
    () => leases.tryRun(`short-${calls++}`, () => onGrant()).catch(({ message }) => messages.add(message)),
    500,
  )
  return async () => {
    const backAt = performance.now()
    const granted = new Promise((resolve) => {
      onGrant = () => resolve(performance.now() - backAt)
    })
    const grantMs = await Promise.race([granted, sleep(40_000, Number.POSITIVE_INFINITY)])
    // The heartbeat alone must save the lease.
    while (lease.held && lease.remainingMs < 7_000) await sleep(100)
    return { isKept: lease.held, grantMs, messages: [...messages] }
  }
}

try {
  const opened = await Promise.all(Array.from({ length: clients }, (_, index) => warmUp(index)))
  const [reports] = await Promise.all([Promise.all(opened.map(start)), sleep(RENEW_EVERY_MS - 250)])
  process.send({ type: 'ready' })
  await once(process, 'message')
  process.send({ type: 'done', results: await Promise.all(reports.map((report) => report())) })
} catch (error) {
  process.send({ type: 'error', error: String(error?.stack) })
}
