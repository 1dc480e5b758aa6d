/** Notices an application that calls `connect()` again and again, as for each request, without closing the results. */
import { createHash } from 'node:crypto'
import { JOBS } from '../jobs/shared.js'
import type { Leases } from '../leases.js'

const WARN_AT = 20

/**
 * The number of unclosed instances, by a digest of their URLs and namespace, because a URL can contain a password. An
 * instance that has been garbage-collected still counts, because its connections stay open.
 */
const unclosed = new Map<string, number>()
const reported = new Set<string>()

export function countUntilClosed(leases: Leases, urls: readonly unknown[]): void {
  const { settings, storeName, cancelOnClosing } = leases[JOBS].host
  // On Cloudflare Workers, each request has to connect, and its connections end with it.
  if (settings.environment.clock.belongsToOtherRequest) return
  const id = createHash('sha256')
    .update(JSON.stringify([urls, settings.namespace]))
    .digest('base64')
  const count = add(id, 1)
  cancelOnClosing({ cancel: () => void add(id, -1) })
  if (count < WARN_AT || reported.has(id)) return
  reported.add(id)
  settings.warn(
    'HOLDFAST_MANY_INSTANCES',
    `connect() has created ${count} instances for the same ${storeName} URL and namespace that have not been closed, ` +
      'and each opens its own connections. Call connect() once, when the process starts, and share the result.',
  )
}

function add(id: string, change: number): number {
  const count = (unclosed.get(id) ?? 0) + change
  if (count > 0) unclosed.set(id, count)
  else unclosed.delete(id)
  return count
}
