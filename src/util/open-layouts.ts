/**
 * Counts the Redis stores and quorums that this process has open, including those of its heartbeat threads. A process
 * that moves to another layout in two deploys has both open, and takes each key in both.
 */
import { addToCounter, positionOfNamespace, readCounter } from './shared-counters.js'

/** The positions of the counters. `member` counts the Redis stores that belong to a quorum. */
const POSITIONS = { untagged: 0, tagged: 1, member: 2 } as const

/** Returns an idempotent function that takes the stores off the count. */
export function countOpen(kind: keyof typeof POSITIONS, stores = 1): () => void {
  return addToCounter(POSITIONS[kind], stores)
}

/**
 * Names the layout of the open stores, or `mixed`. `holdfast run` passes the name on, so that its command also counts
 * the outer store. Servers are not compared: one can have several addresses, and a store connects only on first use.
 */
export function openLayout(): string {
  const count = (kind: keyof typeof POSITIONS) => readCounter(POSITIONS[kind])
  const [untagged, tagged, members] = [count('untagged'), count('tagged'), count('member')]
  const outer = process.env.HOLDFAST_REDIS_LAYOUT ?? ''
  if (untagged + tagged === 0) return outer
  if ((untagged > 0 && tagged > 0) || (members > 0 && untagged + tagged > members)) return 'mixed'
  const own = `${members > 0 ? 'quorum' : 'single'}${tagged > 0 ? '+hash-tag' : ''}`
  return outer === '' || outer === own ? own : 'mixed'
}

/** Whether the process may take this namespace's keys in two layouts, which needs two `Leases` or an outer command. */
export function hasSeveralLayouts(namespace: string): boolean {
  if (openLayout() !== 'mixed') return false
  const position = positionOfNamespace(namespace)
  return Boolean(process.env.HOLDFAST_REDIS_LAYOUT) || position === undefined || readCounter(position) !== 1
}
