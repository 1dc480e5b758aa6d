/** Finds out when a program other than holdfast last changed a Lease, on the server's clock. */
import type { Finding } from '../../store.js'
import { BoundedMap } from '../../util/bounded-map.js'
import type { CasEntry } from '../cas/backend.js'
import type { ApiClient } from './client.js'
import { type Lease, toEntry } from './lease.js'

/** From this minor version, a change of a value updates the time in `managedFields` (kubernetes#110058). */
const DATES_CHANGES_FROM = 25
const MAX_OBSERVATIONS = 1_024

export class OtherHolders {
  readonly #client: ApiClient
  /** When the current version of each Lease was first seen, by name. */
  readonly #observations = new BoundedMap<string, { readonly version: string; readonly atMs: number }>(MAX_OBSERVATIONS)
  #minor: number | undefined

  constructor(client: ApiClient) {
    this.#client = client
  }

  async toEntry(lease: Lease, nowMs: number, signal: AbortSignal): Promise<CasEntry<Lease>> {
    const entry = toEntry(lease)
    const { foreign } = entry
    if (!foreign?.label || !Number.isFinite(foreign.expiresAtMs + nowMs)) return entry
    const { renewTime = '', leaseDurationSeconds = 0 } = lease.spec ?? {}
    const seenAtMs = this.#firstSeen(lease, nowMs)
    // On an older server, the Lease must stay unchanged for its whole duration, as client-go itself requires. Just
    // after an upgrade, the time in `managedFields` is still stale, and only the holder's `renewTime` shows that.
    const changedAtMs = (await this.#datesChanges(signal)) ? Math.min(Date.parse(renewTime) || 0, seenAtMs) : seenAtMs
    const expiresAtMs = Math.max(foreign.expiresAtMs, changedAtMs + leaseDurationSeconds * 1_000)
    return { ...entry, foreign: { ...foreign, expiresAtMs } }
  }

  async findings(signal: AbortSignal): Promise<Finding[]> {
    if (await this.#datesChanges(signal)) return []
    const server = !this.#minor ? 'the version of Kubernetes is unknown' : `this is Kubernetes 1.${this.#minor}`
    const message =
      `${server}; before 1.${DATES_CHANGES_FROM}, a Lease that another program has abandoned is taken over only by a ` +
      'process that watches it for its whole duration'
    return [{ level: 'info', message }]
  }

  #firstSeen({ metadata: { name, uid, resourceVersion } }: Lease, nowMs: number): number {
    const version = `${uid} ${resourceVersion}`
    const known = this.#observations.get(name)
    const observation = known?.version === version ? known : { version, atMs: nowMs }
    this.#observations.setNewest(name, observation)
    return observation.atMs
  }

  async #datesChanges(signal: AbortSignal): Promise<boolean> {
    this.#minor ??= await this.#client.minorVersion(signal)
    return (this.#minor ?? 0) >= DATES_CHANGES_FROM
  }
}
