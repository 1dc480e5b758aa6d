/** The heap is compacted when at least this many entries, and at least half of all entries, are cancelled. */
const COMPACT_THRESHOLD = 256

/** A one-shot timer. */
export interface Entry {
  readonly due: number
  /** The insertion order, assigned by the heap. It breaks ties between entries that are due at the same time. */
  sequence: number
  /** `null` once the entry is cancelled or removed. */
  callback: (() => void) | null
}

/**
 * A min-heap of timers, ordered by due time and then by insertion. Most timers are cancelled long before they are due,
 * so cancelling only marks an entry. It is removed when it reaches the top or the heap is compacted.
 */
export class TimerHeap<E extends Entry> {
  #heap: E[] = []
  #cancelled = 0
  #added = 0

  /** The number of pending entries. */
  get size(): number {
    return this.#heap.length - this.#cancelled
  }

  /** The number of entries ever added, which is also the next sequence number. */
  get added(): number {
    return this.#added
  }

  add(entry: E): void {
    entry.sequence = this.#added++
    push(this.#heap, entry)
  }

  get first(): E | undefined {
    for (;;) {
      const entry = this.#heap[0]
      if (!entry || entry.callback) return entry
      pop(this.#heap)
      this.#cancelled--
    }
  }

  /** Removes the earliest entry and returns its callback. */
  take(): (() => void) | null {
    const entry = this.first
    if (!entry) return null
    pop(this.#heap)
    const { callback } = entry
    entry.callback = null
    return callback
  }

  /** Cancels the entry. Returns false if it was already cancelled or removed. */
  cancel(entry: E): boolean {
    if (!entry.callback) return false
    entry.callback = null
    this.#cancelled++
    if (this.#cancelled >= COMPACT_THRESHOLD && this.#cancelled * 2 >= this.#heap.length) this.#compact()
    return true
  }

  #compact(): void {
    const pending = this.#heap.filter((entry) => entry.callback)
    this.#heap = []
    for (const entry of pending) push(this.#heap, entry)
    this.#cancelled = 0
  }
}

const isEarlier = (a: Entry, b: Entry) => a.due < b.due || (a.due === b.due && a.sequence < b.sequence)

function push<E extends Entry>(heap: E[], entry: E): void {
  let index = heap.length
  heap.push(entry)
  while (index > 0) {
    const parentIndex = (index - 1) >> 1
    const parent = heap[parentIndex]
    if (!parent || isEarlier(parent, entry)) break
    heap[index] = parent
    index = parentIndex
  }
  heap[index] = entry
}

function pop<E extends Entry>(heap: E[]): E | undefined {
  const first = heap[0]
  const last = heap.pop()
  if (!first || !last || heap.length === 0) return first
  let index = 0
  for (;;) {
    let childIndex = 2 * index + 1
    const left = heap[childIndex]
    const right = heap[childIndex + 1]
    if (!left) break
    if (right && isEarlier(right, left)) childIndex++
    const child = heap[childIndex]
    if (!child || isEarlier(last, child)) break
    heap[index] = child
    index = childIndex
  }
  heap[index] = last
  return first
}
