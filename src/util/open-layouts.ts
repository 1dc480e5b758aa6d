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

/**
 * Names the layout of the open stores, or `mixed`. `holdfast run` passes the name on, so that its command also counts
 * the outer store. Servers are not compared: one can have several addresses, and a store connects only on first use.
 */
export function openLayout(): string {
  const count = (kind: keyof typeof POSITIONS) => Atomics.load(layoutCounters(), POSITIONS[kind])
  const [untagged, tagged, members] = [count('untagged'), count('tagged'), count('member')]
  const outer = process.env.HOLDFAST_REDIS_LAYOUT ?? ''
  if (untagged + tagged === 0) return outer
  if ((untagged > 0 && tagged > 0) || (members > 0 && untagged + tagged > members)) return 'mixed'
  const own = `${members > 0 ? 'quorum' : 'single'}${tagged > 0 ? '+hash-tag' : ''}`
  return outer === '' || outer === own ? own : 'mixed'
}

export const hasSeveralLayouts = (): boolean => openLayout() === 'mixed'
