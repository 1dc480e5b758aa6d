/** Chooses `plannedAt` for a trigger that names no time. It identifies the work, so no other run may have it. */

import { type HistoryRecord, MAX_SKEW_MS } from '../history/record.js'
import type { Control } from './format.js'

/**
 * Returns the first free millisecond from `requestedAt` on. The caller holds the lease on the control record, and
 * raises its `order` to the result. The order thus covers every earlier choice, even after its trigger has gone.
 */
export function freeTriggerTime(control: Control, { runs, schedules }: HistoryRecord, requestedAt: number): number {
  const listed = [...control.triggers, ...runs.flatMap(({ trigger }) => trigger ?? [])].map((each) => each.plannedAt)
  // The clocks of the replicas tell whether this host is behind, or an earlier writer was far ahead.
  const startedAt = runs.find((run) => run.startedAt)?.startedAt ?? 0
  const horizon = Math.max(requestedAt, startedAt, schedules[0]?.confirmed?.at ?? 0) + MAX_SKEW_MS
  // The order never goes back, so following a wrong one would give every later trigger a date in the future.
  const latest = control.order <= horizon ? control.order : Math.max(...listed.filter((time) => time <= horizon))
  let plannedAt = Math.max(requestedAt, latest + 1)
  // Every schedule plans whole seconds.
  while (plannedAt % 1_000 === 0 || listed.includes(plannedAt)) plannedAt++
  return plannedAt
}
