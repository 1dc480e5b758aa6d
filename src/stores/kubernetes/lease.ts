/** Converts between entries and Lease objects, as described in `docs/internals/stores/cas.md`. */
import type { Key } from '../../store.js'
import type { CasEntry, CasWrite } from '../cas/backend.js'
import { keyHash, sha256 } from '../shared/key-hash.js'

export interface Lease {
  readonly metadata: {
    readonly name: string
    readonly uid?: string
    readonly resourceVersion?: string
    readonly creationTimestamp?: string
    readonly labels?: Readonly<Record<string, string>>
    readonly annotations?: Readonly<Record<string, string>>
    readonly managedFields?: readonly { readonly manager?: string; readonly time?: string }[] | undefined
  }
  readonly spec?: {
    readonly holderIdentity?: string
    readonly leaseDurationSeconds?: number
    readonly leaseTransitions?: number
    readonly acquireTime?: string
    readonly renewTime?: string
  }
}

export interface LeaseList {
  readonly metadata: { readonly continue?: string }
  readonly items: readonly Lease[]
}

export const MANAGER = 'holdfast'
const STATE = 'holdfast/state'
const HOLDER = 'holdfast/holder'
const WRITERS = 'holdfast/writers'
const DELETE_AFTER = 'holdfast/delete-after'
const NAMESPACE = 'holdfast/namespace'
const PREFIX = 'holdfast-'
const DNS_SUBDOMAIN = /^[a-z0-9](?:[-a-z0-9]*[a-z0-9])?(?:\.[a-z0-9](?:[-a-z0-9]*[a-z0-9])?)*$/
const MAX_INT32 = 2 ** 31 - 1

const labelOf = (namespace: string): string => sha256(namespace).slice(0, 32)
export const selectorOf = (namespace: string): string => `${NAMESPACE}=${labelOf(namespace)}`

/** Selects the Leases that are due for deletion, and then those of releases that wrote no such label. */
export const pruningSelectors = (namespace: string, nowMs: number): string[] =>
  [`${DELETE_AFTER}<${Math.floor(nowMs / 1_000)}`, `!${DELETE_AFTER}`].map((age) => `${selectorOf(namespace)},${age}`)

/** Whether the key is also the name of its Lease, which other programs may then share. */
export const hasPlainName = ({ namespace, name }: Key): boolean =>
  namespace === 'default' && name.length <= 253 && DNS_SUBDOMAIN.test(name) && !name.startsWith(PREFIX)

export function leaseName(key: Key): string {
  if (hasPlainName(key)) return key.name
  const slug = key.name.replace(/[^a-zA-Z0-9]+/g, '-').slice(0, 20)
  return `${PREFIX}${slug.toLowerCase()}-${keyHash(key).slice(0, 32)}`
}

/** The version is the whole Lease, so that a write can preserve what others have put there. */
export function toEntry(lease: Lease): CasEntry<Lease> {
  const { annotations = {}, managedFields = [] } = lease.metadata
  const { holderIdentity: label = '', leaseDurationSeconds } = lease.spec ?? {}
  const entry = { version: lease, value: annotations[STATE] }
  // client-go replaces the spec and keeps the annotations.
  if (label === (annotations[HOLDER] ?? '')) return entry
  if (label === '') return { ...entry, foreign: { expiresAtMs: 0 } }
  // `renewTime` is on the holder's clock, whereas these times are on the server's.
  const times = managedFields.map(({ time = '' }) => Date.parse(time)).filter(Number.isFinite)
  const isKnown = times.length > 0 && leaseDurationSeconds
  const expiresAtMs = isKnown ? Math.max(...times) + leaseDurationSeconds * 1_000 : Number.POSITIVE_INFINITY
  return { ...entry, foreign: { label, expiresAtMs } }
}

/**
 * Tells whether another program has ever written a Lease. `managedFields` forgets a program once its fields are
 * overwritten, so each write keeps the answer in an annotation. If only holdfast has written, the annotation is the ID
 * of that write. A stored Lease can lack it, or have that of an earlier write. The answer is then `unknown`.
 */
export function writersOf(lease: Lease): 'holdfast' | 'others' | 'unknown' {
  const { annotations = {}, managedFields = [], creationTimestamp = '' } = lease.metadata
  const { value, foreign } = toEntry(lease)
  const recorded = annotations[WRITERS]
  const hasOtherManager = managedFields.some(({ manager }) => manager !== MANAGER)
  if (recorded === 'others' || value === undefined || foreign || hasOtherManager) return 'others'
  const { leaseTransitions, acquireTime = '' } = lease.spec ?? {}
  // Without a record, only a Lease that its one and only holder has created is certain.
  const isCertain =
    recorded === undefined
      ? leaseTransitions === 0 && Date.parse(acquireTime) <= Date.parse(creationTimestamp)
      : value.includes(`"write":${JSON.stringify(recorded)}`)
  return isCertain && managedFields.length > 0 ? 'holdfast' : 'unknown'
}

export function toLease(key: Key, previous: Lease | undefined, write: CasWrite): Lease {
  const { id, value, holder, nowMs, deleteAfterMs } = write
  const writers = previous ? writersOf(previous) : 'holdfast'
  const { metadata, spec } = previous ?? {}
  const holderIdentity = holder?.id ?? ''
  const time = new Date(nowMs).toISOString().replace('Z', '000Z')
  const seconds = Math.ceil(((holder?.freeAtMs ?? 0) - nowMs) / 1_000)
  const leaseTransitions = Math.min((spec?.leaseTransitions ?? -1) + 1, MAX_INT32)
  return {
    metadata: {
      // Without the `uid` in here, an update would recreate a deleted Lease whatever its `resourceVersion`.
      ...metadata,
      name: leaseName(key),
      labels: {
        ...metadata?.labels,
        [NAMESPACE]: labelOf(key.namespace),
        [DELETE_AFTER]: String(Math.ceil(deleteAfterMs / 1_000)),
      },
      annotations: {
        ...metadata?.annotations,
        [STATE]: value,
        [HOLDER]: holderIdentity,
        [WRITERS]: writers === 'holdfast' ? id : writers,
      },
      managedFields: undefined,
    },
    spec: {
      ...spec,
      holderIdentity,
      renewTime: time,
      leaseDurationSeconds: Math.min(Math.max(seconds, 1), MAX_INT32),
      ...(holder && holderIdentity !== spec?.holderIdentity && { acquireTime: time, leaseTransitions }),
    },
  }
}
