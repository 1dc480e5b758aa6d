/** Counters that the application shares with its standby thread and heartbeat threads. */

/** The counters of Redis layouts come first. Those of SQLite files follow, by inode number, and then namespaces. */
const SIZES = { layouts: 3, files: 4_093, namespaces: 4_091 }
const TOTAL = SIZES.layouts + SIZES.files + SIZES.namespaces

/** Registered, so that the ES module and CommonJS builds agree on it. */
const COUNTERS = Symbol.for('holdfast.sharedCounters')
const holder = globalThis as { [COUNTERS]?: Int32Array }

/** A thread passes the counters of the thread that started it. */
export function sharedCounters(inherited?: Int32Array): Int32Array {
  holder[COUNTERS] ??= inherited ?? new Int32Array(new SharedArrayBuffer(TOTAL * Int32Array.BYTES_PER_ELEMENT))
  return holder[COUNTERS]
}

export const positionOfFile = (inode: bigint): number => SIZES.layouts + Number(inode % BigInt(SIZES.files))

/** Namespaces can share a counter. Returns nothing if an older copy of holdfast has created fewer counters. */
export function positionOfNamespace(namespace: string): number | undefined {
  const hash = [...namespace].reduce((sum, letter) => (sum * 257 + letter.charCodeAt(0)) % SIZES.namespaces, 0)
  return sharedCounters().length < TOTAL ? undefined : SIZES.layouts + SIZES.files + hash
}

/** Adds to a counter, and returns an idempotent function that undoes it. */
export function addToCounter(position: number, amount: number): () => void {
  Atomics.add(sharedCounters(), position, amount)
  let added = amount
  return () => {
    Atomics.sub(sharedCounters(), position, added)
    added = 0
  }
}

/** Counts a `Leases`, and returns an idempotent function that takes it off the count. */
export function countNamespace(namespace: string): () => void {
  const position = typeof SharedArrayBuffer === 'function' ? positionOfNamespace(namespace) : undefined
  return position === undefined ? () => {} : addToCounter(position, 1)
}

export const readCounter = (position: number): number => Atomics.load(sharedCounters(), position)
