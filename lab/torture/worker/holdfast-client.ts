/** The workloads, written against holdfast's public API. Each uses its own name as the key. */
import { openMembers } from '../../../src/connect/open.js'
import { addStandbyThread } from '../../../src/connect/standby-thread/index.js'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import { threadStore } from '../../../src/connect/thread/connect.js'
import { LeaseError } from '../../../src/errors.js'
import { createLeases, type Leases } from '../../../src/leases.js'
import { slotKeys } from '../../../src/patterns/shared-keys.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import type { Store } from '../../../src/store.js'
import { deferred } from '../../../src/util/async.js'
import type { Workload } from '../names.js'
import { now } from '../time.js'
import { Replica } from './job.js'
import { type LockClient, SEMAPHORE_LIMIT, type Section, type Side, type WorkerConfig } from './protocol.js'
import { reportStoreError, send } from './serve.js'
import { RETAIN_MS, serviceOf } from './service.js'

const SLOT_MS = 250

type Attempt = (leases: Leases, section: Section, signal: AbortSignal, side: Side) => Promise<unknown>

const ATTEMPTS: Record<Exclude<Workload, 'schedule'>, Attempt> = {
  lease: (leases, section, signal) => leases.run('lease', { signal }, section),

  /** Serves one term, because a candidate backs off after a series of short ones. */
  async election(leases, section, signal) {
    const { promise, resolve } = deferred()
    signal.addEventListener('abort', resolve)
    const election = leases.elect('election', (lease) => section(lease).then(resolve))
    await promise
    signal.removeEventListener('abort', resolve)
    await election.stop()
  },

  /** Waits for the key, so that a successor often arrives with the slot that the disturbed holder began. */
  once(leases, section, signal) {
    const slot = Math.floor(systemEnvironment().clock.wall() / SLOT_MS) * SLOT_MS
    const options = { slot: new Date(slot), retainMs: RETAIN_MS, waitMs: Infinity, signal }
    return leases.once('once', options, (lease) => section(lease, slot))
  },

  semaphore: (leases, section, signal) =>
    leases.semaphore('semaphore', { limit: SEMAPHORE_LIMIT }).run({ signal }, section),

  'read-write': (leases, section, signal, side) => leases.readWrite('read-write')[side].run({ signal }, section),
}

type StoreConfig = Pick<WorkerConfig, 'urls' | 'ttlMs' | 'isService' | 'maxBlockedMs' | 'hasStandbyThread'>

export async function openWorkerStore(config: StoreConfig): Promise<Store> {
  const { urls, ttlMs, isService, maxBlockedMs, hasStandbyThread } = config
  const members = urls.map(parseStoreUrl).filter((member) => member.kind !== 'refuse')
  const timeout = isService ? {} : { memberTimeoutMs: Math.floor(ttlMs / 5) }
  const quorum = { allowFewer: true, ...timeout }
  if (maxBlockedMs && !hasStandbyThread) return threadStore({ members, quorum, maxBlockedMs })
  const store = await openMembers(members, { trustRestart: false }, quorum)
  if (!maxBlockedMs) return store
  if (!store.traits.detachable) throw new Error(`${store.name} can have no standby thread; use --heartbeat thread`)
  addStandbyThread(store, { members, quorum, maxBlockedMs })
  return store
}

export function holdfastClient(store: Store, config: WorkerConfig): LockClient {
  const { namespace, label, ttlMs, isService, jobPeriodMs } = config
  // With such a short TTL, the default timeouts would be too tight for a busy machine.
  const timeout = isService ? {} : { callTimeoutMs: Math.floor(ttlMs / 2) }
  const leases = createLeases(store, { namespace, label, ttlMs, ...timeout, onWarning() {} })
  leases.observe((event) => {
    if ('error' in event && event.error) reportStoreError(event.error)
    if (!config.reportsOutcomes) return
    const { key } = event
    if (event.type === 'at-risk') send({ type: 'renewal-failed', key, fence: event.fence, at: now() })
    if (event.type === 'released') send({ type: 'released', key, outcome: event.outcome, at: now() })
  })
  const replica = jobPeriodMs ? new Replica(leases, jobPeriodMs) : undefined
  return {
    attempt: async (workload, section, signal, side) =>
      workload === 'schedule' ? replica?.run(section, signal) : ATTEMPTS[workload](leases, section, signal, side),
    isExpected: (error) => error instanceof LeaseError,
    async isLocked(key) {
      const keys = key === 'read-write' ? [key, ...slotKeys(key)] : [key]
      return (await Promise.all(keys.map((each) => leases.inspect(each)))).some((holding) => holding !== null)
    },
    serve: serviceOf(leases, label),
    async close() {
      await replica?.retire()
      await leases.close()
    },
  }
}
