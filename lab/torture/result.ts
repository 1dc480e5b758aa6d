/** Reduces a history to a verdict and counts. Times in the result are relative to the start of the run. */

import { findAnomalies } from './checks.js'
import { type Cycle, type History, hitHolder, nextGrant, type Write } from './history.js'
import { jobResult } from './job/checks.js'
import { ALL_FAULTS, EXTRA_WORKLOADS, type FaultName, type ReplicationMode, WORKLOADS } from './names.js'
import { partitionsResult } from './partitions/result.js'
import { readWriteResult } from './read-write.js'
import { serviceResult } from './service/result.js'
import { threadResult } from './thread.js'

export type Result = ReturnType<typeof judge>

/** The output of `--json`. */
export interface Summary extends Result {
  readonly store: string
  readonly label: string | null
  readonly version: string | null
  readonly seed: number
  readonly ttlMs: number
  /** The time added to the round trips of each worker. */
  readonly latencyMs: readonly number[] | null
  /** Set if the servers were launched for faults between them. */
  readonly replication?: ReplicationMode
  readonly command: string
  readonly skipped: Partial<Record<FaultName, string>>
}

const count = <T>(items: readonly T[], matches: (item: T) => boolean): number => items.filter(matches).length

/** Returns the time from the fault to the next grant of the key, or `null` if no failover was due. */
export function failoverMs({ holds }: History, cycle: Cycle): number | null {
  if (!hitHolder(cycle) || cycle.hold.state === 'released' || cycle.fault === 'open-transaction') return null
  const next = nextGrant(holds, cycle)
  return next ? Math.round(next.from - cycle.from) : null
}

function countWrites(writes: readonly Write[]) {
  return {
    fenced: {
      acknowledged: count(writes, ({ fenced }) => fenced === 'kept' || fenced === 'lost'),
      rejected: count(writes, ({ fenced }) => fenced === 'rejected'),
      lost: count(writes, ({ fenced }) => fenced === 'lost'),
    },
    unfenced: { acknowledged: writes.length, lost: count(writes, ({ unfenced }) => unfenced === 'lost') },
  }
}

/** A run that tested nothing must not pass. */
function whyUntested({ cycles, plannedFaults }: History, service: ReturnType<typeof serviceResult>): string | null {
  if (!service) return cycles.some(hitHolder) ? null : 'no fault hit a holder'
  if (plannedFaults.length > 0 && cycles.length === 0) return 'no fault was injected'
  const judged = service.periods.filter(({ calls, slots }) => calls > 0 && slots > 0)
  return judged.length > cycles.length ? null : 'too little work was judged'
}

export function judge(history: History) {
  const { cycles, holds, writes, startedAt } = history
  const faultAt = (at: number) => cycles.findLast(({ from }) => from <= at)?.fault ?? null
  const findings = findAnomalies(history)
  const list = (isWaived: boolean) =>
    findings
      .filter(({ waivedBy }) => (waivedBy !== undefined) === isWaived)
      .map(({ check, at, message, waivedBy }) => ({
        check,
        atMs: Math.round(at - startedAt),
        fault: waivedBy ?? faultAt(at),
        message,
      }))
  const [violations, outsideAssumptions] = [list(false), list(true)]
  const writeFaults = writes.map(({ at }) => faultAt(at))

  const faults = ALL_FAULTS.map((fault) => {
    const isThis = (each: { fault: FaultName | null }) => each.fault === fault
    const own = cycles.filter(isThis)
    const times = own.flatMap((cycle) => failoverMs(history, cycle) ?? []).sort((a, b) => a - b)
    return {
      fault,
      cycles: own.length,
      holdersHit: count(own, hitHolder),
      waives: history.waivers.find(isThis)?.checks ?? [],
      violations: count(violations, isThis),
      outsideAssumptions: count(outsideAssumptions, isThis),
      ...countWrites(writes.filter((_, index) => writeFaults[index] === fault)),
      failoverMs: times.length === 0 ? null : { median: times[times.length >> 1] ?? 0, max: times.at(-1) ?? 0 },
    }
  }).filter((row) => row.cycles > 0)

  const holdersHit = count(cycles, hitHolder)
  const service = serviceResult(history)
  const reason = history.incomplete ?? whyUntested(history, service)
  const verdict: 'pass' | 'fail' | 'inconclusive' = violations.length > 0 ? 'fail' : reason ? 'inconclusive' : 'pass'
  const workloads = [...WORKLOADS, ...EXTRA_WORKLOADS.filter((name) => holds.some(({ workload }) => workload === name))]
  return {
    verdict,
    reason,
    storeError: verdict === 'pass' ? null : history.storeError,
    durationMs: Math.round(history.endedAt - startedAt),
    cycles: cycles.length,
    holdersHit,
    unplannedFailovers: history.unplannedFailovers,
    grants: Object.fromEntries(workloads.map((name) => [name, count(holds, ({ workload }) => workload === name)])),
    ...countWrites(writes),
    faults,
    notReached: history.plannedFaults.filter((name) => !faults.some(({ fault }) => fault === name)),
    violations,
    outsideAssumptions,
    service,
    ...(cycles.some(({ partition }) => partition) && { partitions: partitionsResult(history) }),
    ...(history.job && { schedule: jobResult(holds, history.job) }),
    ...(history.writerWaitsMs && { readWrite: readWriteResult(holds, history.writerWaitsMs) }),
    ...(history.maxBlockedMs !== null && { thread: threadResult(history) }),
  }
}
