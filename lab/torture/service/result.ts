/** The `service` field of the result. Times are relative to the start of the run. */
import { maxOf } from '../../../src/util/extremes.js'
import type { Call, History, ServiceRecord } from '../history.js'
import { lengthOf, measurePeriods, totalMs, Work } from './work.js'

export type ServiceResult = NonNullable<ReturnType<typeof serviceResult>>

const SECOND_MS = 1_000

export function serviceResult(history: History) {
  const { holds, service, startedAt } = history
  if (!service) return null
  const periods = measurePeriods(holds, service).map(({ period, calls, failed, slots, missed, ...rest }) => {
    const times = calls.flatMap(({ at, endedAt, failure }) => (failure === null ? endedAt - at : []))
    const medianMs = times.sort((a, b) => a - b)[times.length >> 1]
    return {
      fault: period.fault,
      fromMs: Math.round(period.from - startedAt),
      untilMs: Math.round(period.until - startedAt),
      calls: calls.length,
      failed: failed.length,
      medianCallMs: medianMs === undefined ? null : Math.round(medianMs),
      slots: slots.length,
      missed: missed.length,
      leaderlessMs: Math.ceil(totalMs(rest.leaderless)),
      lostLeases: rest.lost.length,
      longestWaitMs: rest.waits && Math.round(maxOf(rest.waits.map(lengthOf))),
      stallMs: Math.round(period.stallMs),
      lagMs: Math.round(period.lagMs),
    }
  })
  const { recoveryMs, waitLimitMs } = service
  return { recoveryMs, waitLimitMs, periods, seconds: eachSecond(history, service) }
}

/** Divides the time under load into whole seconds. A call counts in the second in which it began. */
function eachSecond({ holds, startedAt }: History, record: ServiceRecord) {
  const work = new Work(holds, record)
  const first = record.calls[0]?.at ?? 0
  const indexOf = (at: number) => Math.floor((at - first) / SECOND_MS)
  const seconds = Array.from({ length: indexOf(record.calls.at(-1)?.at ?? 0) }, (): Call[] => [])
  for (const call of record.calls) seconds[indexOf(call.at)]?.push(call)
  return seconds.map((made, index) => {
    const span = { from: first + index * SECOND_MS, until: first + (index + 1) * SECOND_MS }
    const { calls, failed, slots, missed } = work.outcomes(made)
    return {
      atMs: Math.round(span.from - startedAt),
      calls: calls.length,
      failed: failed.length,
      slots: slots.length,
      missed: missed.length,
      leaderlessMs: Math.ceil(totalMs(work.leaderless(span))),
      turns: work.turns(span),
    }
  })
}
