/** The checks that the service's work gets done. Each reports at most one anomaly for a period. */
import { formatDuration } from '../../../src/util/format-duration.js'
import { type Anomaly, type Call, type History, type Period, workerName } from '../history.js'
import { lengthOf, type Measured, measurePeriods, totalMs } from './work.js'

const MAX_FAILED_SHARE = 0.01
/** A round trip wakes up four processes, and each is about as late as the coordinator. */
const OVERLOAD = { stallMs: 500, lagMs: 5 }

export const wasOverloaded = ({ stallMs, lagMs }: Pick<Period, 'stallMs' | 'lagMs'>): boolean =>
  stallMs >= OVERLOAD.stallMs || lagMs >= OVERLOAD.lagMs

export function serviceAnomalies({ holds, service }: Pick<History, 'holds' | 'service'>): Anomaly[] {
  if (!service) return []
  return measurePeriods(holds, service).flatMap((measured) => [...check(measured, service.waitLimitMs)])
}

const explain = ({ at, endedAt, failure }: Call): string => failure ?? `it took ${formatDuration(endedAt - at)}`

function* check(measured: Measured, waitLimitMs: number): Generator<Anomaly> {
  const { period, made, calls, failed, slots, missed, leaderless, lost, waits } = measured
  if (failed[0] && failed.length > MAX_FAILED_SHARE * calls.length) {
    const message = `${failed.length} of ${calls.length} calls on free keys failed; the first: ${explain(failed[0])}`
    yield { check: 'calls', at: failed[0].at, message }
  }
  const attempts = made.filter(({ slot }) => slot !== undefined && slot === missed[0])
  if (attempts[0]) {
    const reasons = [...new Set(attempts.map(explain))].join('; ')
    const message = `${missed.length} of ${slots.length} slots did not run; the first: ${reasons}`
    yield { check: 'slots', at: attempts[0].at, message }
  }
  if (leaderless[0]) {
    const [without, whole] = [totalMs(leaderless), lengthOf(period)].map((ms) => formatDuration(Math.round(ms)))
    yield { check: 'leader', at: leaderless[0].from, message: `there was no leader for ${without} of ${whole}` }
  }
  if (lost[0]) {
    const losses = new Set(lost.map(({ worker, key }) => `${workerName(worker)} lost "${key}"`))
    yield { check: 'holders', at: lost[0].until, message: [...losses].join(', ') }
  }
  const starved = [...(waits ?? []).entries()].filter(([, wait]) => lengthOf(wait) > waitLimitMs)
  if (starved[0]) {
    const list = starved.map(([worker, wait]) => `${workerName(worker)} had none for ${formatDuration(lengthOf(wait))}`)
    const message = `a turn is due every ${formatDuration(waitLimitMs)}, but ${list.join(', ')}`
    yield { check: 'turns', at: starved[0][1].from, message }
  }
}
