import { StoreError } from '../../errors.js'
import type { Finding } from '../../store.js'
import { errorMessage, stripLocation } from '../../util/error-message.js'
import type { CasListing } from '../cas/backend.js'
import { PRUNING, type PruningBackend } from '../cas/pruner.js'
import { type ApiClient, TUNING, type Verb } from './client.js'
import { type Lease, type LeaseList, leaseName, MANAGER, selectorOf, toLease } from './lease.js'
import { OtherHolders } from './other-holders.js'
import { LeasePruning } from './pruning.js'
import { NO_NAMESPACE } from './refusals.js'

const PAGE_SIZE = '500'
const PROBE = leaseName({ namespace: '', name: 'probe' })

export function kubernetesBackend(client: ApiClient, prunesPlainNames: boolean): PruningBackend<Lease> {
  const pruning = new LeasePruning(client, prunesPlainNames)
  const others = new OtherHolders(client)
  let isNamespaceChecked = false
  return {
    name: 'kubernetes',
    location: client.location,
    chargesFailedCreations: true,
    clockResolutionMs: 1_000,
    tuning: TUNING,
    async read(key, signal) {
      const { nowMs, object } = await client.call<Lease>('get', `/${leaseName(key)}`, signal)
      if (object) isNamespaceChecked = true
      return { nowMs, entry: object && (await others.toEntry(object, nowMs, signal)) }
    },
    async write(key, previous, next, signal, report) {
      const lease = toLease(key, previous, next)
      const [verb, path] = previous ? (['update', `/${lease.metadata.name}`] as const) : (['create', ''] as const)
      // The default is the user agent, which a proxy may replace.
      const { object, nowMs } = await client.call<Lease>(
        verb,
        `${path}?fieldManager=${MANAGER}`,
        signal,
        lease,
        report?.repeated,
      )
      if (object && !previous) pruning.onCreated(key)
      if (object) report?.written(object, nowMs)
      return object !== undefined
    },
    list(namespace, signal) {
      const query = { labelSelector: selectorOf(namespace), limit: PAGE_SIZE }
      async function readPage(signal: AbortSignal, after?: object, firstMs?: number): Promise<CasListing<Lease>> {
        const reply = await client.call<LeaseList>('list', `?${new URLSearchParams({ ...query, ...after })}`, signal)
        // All pages show the Leases as they were at the time of the first.
        const nowMs = firstMs ?? reply.nowMs
        const entries = []
        for (const lease of reply.object?.items ?? []) entries.push(await others.toEntry(lease, nowMs, signal))
        const token = reply.object?.metadata.continue
        return { nowMs, entries, nextPage: token ? (next) => readPage(next, { continue: token }, nowMs) : undefined }
      }
      return readPage(signal)
    },
    [PRUNING]: pruning,
    /** A missing namespace reads as empty, and only a create reveals it. Not every account may try that. */
    async checkLocation(signal) {
      if (isNamespaceChecked) return
      await client.call('create', '?dryRun=All', signal, { metadata: { name: PROBE } }).catch((error) => {
        if (signal.aborted || errorMessage(error).endsWith(NO_NAMESPACE)) throw error
      })
      isNamespaceChecked = true
    },
    check: async (signal) => (await Promise.all([tryVerbs(client, signal), others.findings(signal)])).flat(),
    onWarning: (listener) => client.warnings.subscribe(listener),
    close: async () => client.close(),
  }
}

/** Dry runs need no further permission, and unlike an access review they also meet admission control and quotas. */
async function tryVerbs(client: ApiClient, signal: AbortSignal): Promise<Finding[]> {
  const attempt = async (verb: Verb, path: string, content: object | undefined, consequence: string) => {
    try {
      await client.call(verb, path, signal, content)
      return []
    } catch (error) {
      if (!(error instanceof StoreError) || error.effect !== 'none') throw error
      return [
        { level: 'warning', message: `${consequence}: ${stripLocation(error.message, client.location)}` } as const,
      ]
    }
  }
  const findings = await Promise.all([
    attempt('create', '?dryRun=All', { metadata: { name: PROBE } }, 'New keys cannot be acquired'),
    attempt(
      'update',
      `/${PROBE}?dryRun=All`,
      { metadata: { name: PROBE, uid: 'none' } },
      'Leases cannot be renewed or released',
    ),
    attempt('list', '?limit=1', undefined, 'Keys and jobs cannot be listed, and unused Leases are not pruned'),
    attempt('delete', `/${PROBE}`, { dryRun: ['All'] }, 'Unused Leases are not pruned'),
  ])
  return findings.flat()
}
