import type { Carrier } from './leases.js'
import type { Name, Names } from './names.js'
import type { Entry, Range } from './requests.js'
import type { Watches } from './watches.js'

/** Identifies a waiter's entry by the revisions at which it was created and last modified. */
export type Place = Pick<Entry, 'created' | 'modified'>

/** The client-side state of one claim, queued or held. */
export class Claimed {
  /** The name to use when the claim next creates an entry. */
  name: Name
  /** The claim's current entry, queued or held. */
  entry: Pick<Entry, 'key' | 'created'> | null = null
  /** The etcd lease that the entry is attached to. */
  carrier: Carrier | null = null
  /** IDs of replaced etcd leases, which a request with an unknown outcome may still use. */
  readonly left: bigint[] = []
  /** The number of write requests in flight. */
  asked = 0
  /** Whether a write request ended with an unknown outcome. */
  wasUnanswered = false
  /** Set when the claim has joined the wait queue. */
  place: Place | null = null
  isHeld = false
  /** The revision of the latest response about this claim. Watches start after it. */
  revision = 0n
  usedAt = 0
  readonly #watches: Watches
  readonly #ears = new Set<() => void>()
  #listening: { readonly key: string; readonly stop: () => void } | null = null
  #wasMissed = false

  constructor(watches: Watches, names: Names) {
    this.#watches = watches
    this.name = names.take()
  }

  /** Whether a write for this claim may yet be applied, or may have been applied unnoticed. */
  get isSuspect(): boolean {
    return this.wasUnanswered || this.asked > 0
  }

  /** Watches `range` for changes after `revision`, replacing the previous watch. */
  listen(range: Range, onlyGone: boolean): void {
    if (this.#listening?.key === range.key) return
    this.hush()
    const changed = (isOver: boolean) => {
      if (isOver) this.#listening = null
      this.#wasMissed = this.#ears.size === 0
      for (const ear of [...this.#ears]) ear()
    }
    const stop = this.#watches.watch({ range, from: this.revision + 1n, onlyGone, changed })
    this.#listening = { key: range.key, stop }
  }

  hush(): void {
    this.#listening?.stop()
    this.#listening = null
  }

  /** Adds a listener and returns a function that removes it. A missed notification is delivered immediately. */
  hear(ear: () => void): () => void {
    this.#ears.add(ear)
    if (this.#wasMissed) queueMicrotask(() => this.#ears.has(ear) && ear())
    this.#wasMissed = false
    return () => {
      this.#ears.delete(ear)
      if (this.#ears.size === 0 && this.isHeld) this.hush()
    }
  }

  /** Watches for revocation or deletion of the claim's own entry. */
  listenToOwn(): void {
    if (this.entry) this.listen({ key: this.entry.key }, false)
  }

  renewed(revision: bigint, now: number): void {
    this.revision = revision
    this.usedAt = now
    if (this.#ears.size > 0) this.listenToOwn()
  }
}
