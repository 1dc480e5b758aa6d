/**
 * Counts the Redis stores and quorums that this process has open, including those of its heartbeat threads. A process
 * that moves to another layout in two deploys has both open, and takes each key in both.
 */

/** The positions of the counters. `member` counts the Redis stores that belong to a quorum. */
const POSITIONS = { untagged: 0, tagged: 1, member: 2 } as const

/** Registered, so that the ES module and CommonJS builds agree on it. */
const COUNTERS = Symbol.for('holdfast.openLayouts')
const holder = globalThis as { [COUNTERS]?: Int32Array }

/** A heartbeat thread passes the counters of the thread that started it. */
export function layoutCounters(inherited?: Int32Array): Int32Array {
  holder[COUNTERS] ??= inherited ?? new Int32Array(new SharedArrayBuffer(3 * Int32Array.BYTES_PER_ELEMENT))
  return holder[COUNTERS]
}

/** Returns an idempotent function that takes the stores off the count. */
export function countOpen(kind: keyof typeof POSITIONS, stores = 1): () => void {
  Atomics.add(layoutCounters(), POSITIONS[kind], stores)
  let open = stores
  return () => {
    Atomics.sub(layoutCounters(), POSITIONS[kind], open)
    open = 0
  }
}

/** Servers are not compared, because one server can have several addresses, and a store connects only on first use. */
export function hasSeveralLayouts(): boolean {
  const count = (kind: keyof typeof POSITIONS) => Atomics.load(layoutCounters(), POSITIONS[kind])
  const [untagged, tagged, members] = [count('untagged'), count('tagged'), count('member')]
  return (untagged > 0 && tagged > 0) || (members > 0 && untagged + tagged > members)
}
