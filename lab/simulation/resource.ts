import { StaleFenceError } from '../../src/errors.js'
import type { History } from './history.js'

/**
 * The resource that the leases protect: a list that each holder appends to by read-modify-write. It rejects fencing
 * tokens lower than the highest it has seen.
 */
export class Resource {
  readonly #history: History
  #value: readonly number[] = []
  #fence = -1n

  constructor(history: History) {
    this.#history = history
  }

  get value(): readonly number[] {
    return this.#value
  }

  /**
   * Raises the resource's fencing token.
   * @throws StaleFenceError if the resource has seen a higher token.
   */
  advance(fence: bigint): void {
    this.#check(fence)
    this.#fence = fence
  }

  read(): readonly number[] {
    return this.#value
  }

  /** Attempts a write, records whether it was accepted, and returns the record. */
  write(at: number, who: string, fence: bigint, value: readonly number[], id: number): History['writes'][number] {
    const isStale = fence < this.#fence
    const write = { at, who, fence, id, outcome: isStale ? 'refused' : 'accepted' } as const
    if (!isStale) {
      this.#fence = fence
      this.#value = value
    }
    this.#history.writes.push(write)
    return write
  }

  #check(fence: bigint): void {
    if (fence < this.#fence) throw new StaleFenceError({ resource: 'list', presented: fence, current: this.#fence })
  }
}
