/** The client of the round-trips benchmark. It reports the shortest time of each operation. */
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { openWorkerStore } from '../../lab/torture/worker/holdfast-client.js'
import type { Instruction, WorkerConfig } from '../../lab/torture/worker/protocol.js'
import { redirectSockets } from '../../lab/torture/worker/redirect.js'
import { createLeases, type Leases } from '../../src/index.js'
import { errorMessage } from '../../src/util/error-message.js'

export type Timings = Partial<Record<'lease' | 'paused' | 'once' | 'historyStart' | 'history' | 'first', number>>
export type Report = Timings | { readonly error: string }

const TRIES = 3
/** A busy machine can make a call time out. */
const MAX_FAILURES = 5
/** Lets the background requests of the previous operation finish. */
const IDLE_MS = 300
/** Long enough for a pool to close its connections, and for a server check to expire. */
const PAUSE_MS = 35_000
/** Keeps the start of another store's server from slowing every try. */
const SPACING_MS = 4_000

async function measure(config: WorkerConfig): Promise<Timings> {
  const { ttlMs, namespace } = config
  const open = async () =>
    createLeases(await openWorkerStore(config), { namespace, ttlMs, callTimeoutMs: ttlMs / 2, onWarning() {} })
  let slot = 0
  const runOnce = async (leases: Leases, key: string, history: boolean, work = () => {}) => {
    const result = await leases.once(key, { slot: `${slot++}`, history }, work)
    if (!result.ran) throw new Error(`once() was skipped: ${result.reason}`)
  }
  const best: Timings = {}
  let began = 0
  const note = (name: keyof Timings) => {
    best[name] = Math.min(best[name] ?? Infinity, performance.now() - began)
  }
  const time = async (name: keyof Timings, operation: () => Promise<unknown>) => {
    await sleep(IDLE_MS)
    began = performance.now()
    await operation()
    note(name)
  }

  const leases = await open()
  let failures = 0
  const persist = (step: () => Promise<unknown>): Promise<unknown> =>
    step().catch((error) =>
      ++failures > MAX_FAILURES ? Promise.reject(error) : sleep(ttlMs).then(() => persist(step)),
    )
  // Creates the schema and the records, and waits out a new server's grace period.
  await persist(async () => {
    for (const key of ['first', 'lease']) await leases.run(key, { waitMs: 60_000 }, () => {})
    await runOnce(leases, 'once', false)
    await runOnce(leases, 'history', true)
  })
  const tryAll = async () => {
    await time('lease', () => leases.run('lease', () => {}))
    await time('once', () => runOnce(leases, 'once', false))
    await time('history', () => runOnce(leases, 'history', true, () => note('historyStart')))
    const fresh = await open()
    await time('first', () => fresh.run('first', () => {})).finally(() => fresh.close())
  }
  for (let tries = 0; tries < TRIES; tries++) await persist(tryAll)
  await leases.close()
  // Each try has a client of its own, so that they can share one pause.
  await persist(async () => {
    const clients = await Promise.all(Array.from({ length: TRIES }, open))
    try {
      for (const [i, client] of clients.entries()) await client.run(`paused-${i}`, () => {})
      await sleep(PAUSE_MS)
      for (const [i, client] of clients.entries()) {
        if (i > 0) await sleep(SPACING_MS)
        await time('paused', () => client.run(`paused-${i}`, () => {}))
      }
    } finally {
      await Promise.all(clients.map((client) => client.close()))
    }
  })
  return best
}

const [{ config, proxyPort }] = (await once(process, 'message')) as [Extract<Instruction, { type: 'start' }>]
process.on('disconnect', () => process.exit())
redirectSockets(proxyPort)
process.send?.(await measure(config).catch((error): Report => ({ error: errorMessage(error) })))
