/** The workloads, written against holdfast's public API. Each uses its own name as the key. */
import { openMembers } from '../../../connect/open.js'
import { parseStoreUrl } from '../../../connect/store-url.js'
import { createLeases } from '../../../core/leases.js'
import { LeaseError } from '../../../errors.js'
import type { Store } from '../../../store.js'
import type { LockClient, WorkerConfig } from './protocol.js'

export function openWorkerStore({ urls, ttlMs }: Pick<WorkerConfig, 'urls' | 'ttlMs'>): Promise<Store> {
  const members = urls.map(parseStoreUrl).filter((member) => member.kind !== 'refuse')
  return openMembers(members, { trustRestart: false }, { allowFewer: true, memberTimeoutMs: Math.floor(ttlMs / 5) })
}

export function holdfastClient(store: Store, { namespace, label, ttlMs }: WorkerConfig): LockClient {
  // With such a short TTL, the default timeouts would be too tight for a busy machine.
  const leases = createLeases(store, { namespace, label, ttlMs, callTimeoutMs: Math.floor(ttlMs / 2), onWarning() {} })
  return {
    attempt: (workload, section, signal) => leases.run(workload, { signal }, section),
    isExpected: (error) => error instanceof LeaseError,
    isLocked: async (key) => (await leases.inspect(key)) !== null,
    close: () => leases.close(),
  }
}
