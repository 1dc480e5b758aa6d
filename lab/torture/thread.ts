/** Checks what becomes of a blocked holder's lease when the workers use the heartbeat thread or standby thread. */
import { formatDuration } from '../../src/util/format-duration.js'
import { type Anomaly, type Cycle, type History, hitHolder, nextGrant, workerName } from './history.js'

/** The length of every other block: longer than a lease lasts without renewal, and shorter than `maxBlockedMs`. */
export const SHORT_BLOCK_TTLS = 2

export const maxBlockedMsFor = (ttlMs: number): number => 3 * ttlMs

const blocksOf = ({ cycles }: History): Cycle[] =>
  cycles.filter((cycle) => cycle.fault === 'block-holder' && hitHolder(cycle))

export function* threadAnomalies(history: History): Generator<Anomaly> {
  const { holds, maxBlockedMs } = history
  if (maxBlockedMs === null) return
  for (const cycle of blocksOf(history)) {
    const { hold, from, healedAt } = cycle
    // A blocked worker cannot report a loss, so this is the latest that it can have happened.
    const at = Math.min(healedAt, nextGrant(holds, cycle)?.from ?? Infinity)
    const isEarly = hold.state === 'lost' && at - from < maxBlockedMs
    const isLate = hold.state === 'released' && at - from > 2 * maxBlockedMs
    if (!isEarly && !isLate) continue
    const what = `${workerName(hold.worker)} ${isEarly ? 'lost' : 'kept'} "${hold.key}"`
    const [blocked, limit] = [Math.round(at - from), maxBlockedMs].map(formatDuration)
    yield { check: 'heartbeat', at, message: `${what} in a block of ${blocked}, although maxBlockedMs is ${limit}` }
  }
}

export function threadResult(history: History) {
  const count = (state: string) => blocksOf(history).filter(({ hold }) => hold.state === state).length
  return { maxBlockedMs: history.maxBlockedMs ?? 0, kept: count('released'), lost: count('lost') }
}
