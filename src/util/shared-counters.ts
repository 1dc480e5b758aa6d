/** Counters that the application shares with its standby thread and heartbeat threads. */

/** The counters of Redis layouts come first. Those of SQLite files follow, by inode number. */
const SIZES = { layouts: 3, files: 4_093 }

/** Registered, so that the ES module and CommonJS builds agree on it. */
const COUNTERS = Symbol.for('holdfast.sharedCounters')
const holder = globalThis as { [COUNTERS]?: Int32Array }

/** A thread passes the counters of the thread that started it. */
export function sharedCounters(inherited?: Int32Array): Int32Array {
  holder[COUNTERS] ??=
    inherited ?? new Int32Array(new SharedArrayBuffer((SIZES.layouts + SIZES.files) * Int32Array.BYTES_PER_ELEMENT))
  return holder[COUNTERS]
}

export const positionOfFile = (inode: bigint): number => SIZES.layouts + Number(inode % BigInt(SIZES.files))

/** Adds to a counter, and returns an idempotent function that undoes it. */
export function addToCounter(position: number, amount: number): () => void {
  Atomics.add(sharedCounters(), position, amount)
  let added = amount
  return () => {
    Atomics.sub(sharedCounters(), position, added)
    added = 0
  }
}

export const readCounter = (position: number): number => Atomics.load(sharedCounters(), position)
