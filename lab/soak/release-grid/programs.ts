/** Ordinary programs, written against the public API of whichever build the worker has loaded. */
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Lease, Leases } from '../../../src/index.js'
import { openApplication, serveRequests } from './application.js'
import { type Cell, outageMs, sharesPool } from './cells.js'
import type { Stage } from './stage.js'

const WAIT = { waitMs: 30_000 }
/** A fault begins this many TTLs after a renewal, which is shortly before the next one. */
const FAULT_AT = 0.3
/** The fraction of the TTL that remains after the allowance for clock drift. */
const VALIDITY = 0.99
const ignore = (): void => {}

const lockBriefly = (stage: Stage, leases: Leases): Promise<unknown> =>
  leases.tryRun(randomUUID(), ignore).catch((error) => stage.isStopping || stage.count('failed')(error))

/** Resolves with a lease whose work lasts until the shutdown. */
function hold(leases: Leases, isElection = false): Promise<Lease> {
  return new Promise((resolve, reject) => {
    const work = async (lease: Lease) => {
      resolve(lease)
      await once(lease.signal, 'abort')
    }
    setTimeout(reject, WAIT.waitMs, new Error('no lease was granted'))
    if (isElection) leases.elect('held', { onError: ignore }, work)
    else leases.run('held', WAIT, work).catch(reject)
  })
}

/** Begins the fault, and by default waits until the lease would have expired without a renewal. */
async function disturb(
  { cell: { ttl }, network, count }: Stage,
  lease: Lease,
  waitMs = ttl * (1 - FAULT_AT) + 2_000,
): Promise<void> {
  // After the first renewal, the remaining time tells when that was sent.
  await sleep(ttl / 2)
  await sleep(Math.max(lease.remainingMs - ttl * (VALIDITY - FAULT_AT), 0))
  network.beginFault()
  await sleep(waitMs)
  if (!lease.held) count('lost')(lease.signal.reason)
}

const PROGRAMS: Record<Cell['program'], (stage: Stage, leases: Leases) => Promise<unknown>> = {
  holder: async (stage, leases) => disturb(stage, await hold(leases)),
  /** Shuts down in the middle of the fault. */
  stopped: async (stage, leases) => disturb(stage, await hold(leases), stage.cell.ttl / 10),
  async locks(stage, leases) {
    const lease = await hold(leases)
    const timer = setInterval(lockBriefly, 500, stage, leases)
    await disturb(stage, lease)
    clearInterval(timer)
  },
  async service(stage, leases) {
    stage.load('holdfast/cron').schedule(leases, 'job', { cron: '30 2 29 2 *', timeZone: 'UTC' }, ignore)
    await disturb(stage, await hold(leases, true))
  },
  script({ network, count }, leases) {
    network.beginFault()
    const lock = (ms: number) => leases.run(`item-${ms}`, WAIT, () => sleep(ms)).catch(count('failed'))
    return Promise.all([0, 20, 40, 60, 80].map(lock))
  },
  /** The work takes a sixth of the TTL to stop, and another process asks for its key meanwhile. */
  async 'slow-stop'({ cell: { ttl }, url, directUrl, network, load, count, shutdown }, leases) {
    const rival: Leases = await load('holdfast/connect').connect(directUrl, { namespace: url.hostname })
    shutdown.push(() => rival.close())
    const work = async (lease: Lease) => {
      // A lost reply must belong to a script that Redis has loaded.
      await lease.renew()
      await sleep(ttl / 5)
      network.beginFault()
      await sleep(lease.remainingMs + ttl / 6)
      await rival.tryRun('held', () => count('overlaps')('another process got the key')).catch(count('failed'))
    }
    await leases.run('held', WAIT, work).catch(count('lost'))
  },
  async occasional(stage, leases) {
    await sleep(stage.cell.pause)
    stage.network.beginFault()
    await sleep(outageMs(stage.cell) + 200)
    await lockBriefly(stage, leases)
  },
}

/** Runs the cell's program up to its shutdown. */
export async function runProgram(stage: Stage): Promise<void> {
  const { cell, url, load } = stage
  const options = { namespace: url.hostname, ttlMs: cell.ttl, waitForStore: true, onWarning: ignore }
  const application = sharesPool(cell) ? openApplication(stage) : undefined
  const leases: Leases = application
    ? load('holdfast').createLeases(application.store, options)
    : await load('holdfast/connect').connect(url.href, options)
  const requests = application && cell.app === 'busy' ? serveRequests(stage, application) : undefined
  stage.shutdown.push(
    () => requests,
    () => leases.close(),
    () => application?.end().catch(stage.count('endFailed')),
  )
  await leases.run('first', WAIT, ignore)
  await PROGRAMS[cell.program](stage, leases)
}
