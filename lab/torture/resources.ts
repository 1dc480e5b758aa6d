import type { Hold, Write } from './history.js'

/** The values that a holder read: for each resource, the index of the write that produced it, or -1. */
export interface Versions {
  readonly fenced: number
  readonly unfenced: number
}

/**
 * The two resources that one key protects. Each is a list that holders read, append to and write back. A write links to
 * the version that it read, so the final list is the chain of links from the last write.
 */
export class Resources {
  readonly #writes: { readonly write: Write; readonly base: Versions }[] = []
  readonly #current = { fenced: -1, unfenced: -1 }
  #highestFence = -1n

  /** Reading raises the fence too. Otherwise a stale holder could write between its successor's read and write. */
  read({ fence }: Hold): Versions {
    if (fence !== null && fence > this.#highestFence) this.#highestFence = fence
    return { ...this.#current }
  }

  write(hold: Hold, base: Versions, at: number): Write {
    const fenced = hold.fence === null ? 'none' : hold.fence < this.#highestFence ? 'rejected' : 'kept'
    const write: Write = { hold, at, fenced, unfenced: 'kept' }
    this.#current.unfenced = this.#writes.length
    if (fenced === 'kept') this.#current.fenced = this.#writes.length
    this.#writes.push({ write, base })
    return write
  }

  /** Accepts the store's current tokens again, as an operator must arrange after the store has lost its counter. */
  resetFence(): void {
    this.#highestFence = -1n
  }

  /** Marks the acknowledged writes that are missing from the final lists. */
  markLostUpdates(): void {
    for (const resource of ['fenced', 'unfenced'] as const) {
      let next = this.#current[resource]
      for (const [index, { write, base }] of [...this.#writes.entries()].reverse()) {
        if (index === next) next = base[resource]
        else if (write[resource] === 'kept') write[resource] = 'lost'
      }
    }
  }
}
