/** Finds the anomalies in a history. No safety check depends on how fast the machine was. */

import {
  type Anomaly,
  type CheckName,
  type Finding,
  type FindWaiver,
  type History,
  type Hold,
  workerName,
} from './history.js'
import { jobFindings } from './job/checks.js'
import { serviceAnomalies } from './service/checks.js'
import { threadAnomalies } from './thread.js'
import { SEMAPHORE_LIMIT } from './worker/protocol.js'

const describe = ({ worker, fence, isShared }: Hold) =>
  `${workerName(worker)}${isShared ? ' (reader)' : fence === null ? '' : ` (fence ${fence})`}`

export function findAnomalies(history: History): Finding[] {
  const findWaiver: FindWaiver = (check, from, until, endedAt = -Infinity) =>
    history.waivers
      .filter(({ checks, overlapsUntil = Infinity }) => checks.includes(check) && endedAt <= overlapsUntil)
      .findLast((each) => each.from <= until && each.until >= from)?.fault
  const holds = history.holds.toSorted((a, b) => a.from - b.from)
  const valid = holds.filter(({ from, until }) => until > from)
  const byKey = [...new Set(valid.map(({ key }) => key))].map((key) => valid.filter((hold) => hold.key === key))
  const neverWaived = [
    ...extraPermits(holds),
    ...serviceAnomalies(history),
    ...threadAnomalies(history),
    ...history.anomalies,
  ]
  return [
    ...byKey.flatMap((each) =>
      [overlaps, fencesOutOfOrder, readFencesOutOfOrder].flatMap((check) => [...check(each, findWaiver)]),
    ),
    ...repeatedSlots(holds, findWaiver),
    ...lostUpdates(history, findWaiver),
    ...jobFindings(history, findWaiver),
    ...neverWaived.map((anomaly) => ({ ...anomaly, waivedBy: undefined })),
  ].sort((a, b) => a.at - b.at)
}

/** Counts violations during a run. An open hold still ends at its deadline, so it would seem to overlap the next. */
export function violationsSoFar(history: History): number {
  const holds = history.holds.filter(({ state }) => state !== 'open')
  const findings = findAnomalies({ ...history, holds, service: null })
  return findings.filter(({ waivedBy }) => !waivedBy).length + serviceAnomalies(history).length
}

function* overlaps(holds: readonly Hold[], findWaiver: FindWaiver): Generator<Finding> {
  let longestOfAll: Hold | undefined
  let longestExclusive: Hold | undefined
  for (const hold of holds) {
    const longest = hold.isShared ? longestExclusive : longestOfAll
    if (longest && longest.until > hold.from) {
      const endedAt = Math.min(longest.until, hold.until)
      const ms = (endedAt - hold.from).toFixed(1)
      const message = `${describe(longest)} and ${describe(hold)} both held "${hold.key}" for ${ms} ms`
      const waivedBy = findWaiver('exclusion', longest.from, hold.from, endedAt)
      yield { check: 'exclusion', at: hold.from, message, waivedBy }
    }
    if (hold.until > (longestOfAll?.until ?? -Infinity)) longestOfAll = hold
    if (!hold.isShared && hold.until > (longestExclusive?.until ?? -Infinity)) longestExclusive = hold
  }
}

/** Each permit is exclusive, so a semaphore keeps its limit if it uses no more keys than that. */
function* extraPermits(holds: readonly Hold[]): Generator<Anomaly> {
  const keys = new Set<string>()
  for (const { workload, key, from } of holds) {
    if (workload !== 'semaphore' || keys.has(key) || keys.add(key).size <= SEMAPHORE_LIMIT) continue
    yield { check: 'exclusion', at: from, message: `a semaphore of ${SEMAPHORE_LIMIT} used another permit, "${key}"` }
  }
}

function* fencesOutOfOrder(all: readonly Hold[], findWaiver: FindWaiver): Generator<Finding> {
  const holds = all.filter(({ isShared }) => !isShared)
  for (const [index, hold] of holds.entries()) {
    const previous = holds[index - 1]
    if (!previous || previous.fence === null || hold.fence === null || hold.fence > previous.fence) continue
    // Without exclusion, two grants that were in flight together can arrive in either order.
    const isReordered = hold.fence < previous.fence && hold.requestedAt < previous.from
    const waiver = (check: CheckName) => findWaiver(check, previous.from, hold.from)
    const waivedBy = waiver('fences') ?? (isReordered ? waiver('exclusion') : undefined)
    const message = `${describe(hold)} acquired "${hold.key}" after ${describe(previous)}`
    yield { check: 'fences', at: hold.from, message, waivedBy }
  }
}

/** A fenced reader's token lies between those of the writers before and after it. */
function* readFencesOutOfOrder(holds: readonly Hold[], findWaiver: FindWaiver): Generator<Finding> {
  const isWriter = ({ isShared }: Hold) => !isShared
  for (const [index, reader] of holds.entries()) {
    const { readFence, key } = reader
    if (readFence === undefined) continue
    const [before, after] = [holds.slice(0, index).findLast(isWriter), holds.slice(index).find(isWriter)]
    const isTooLow = before && (before.fence ?? -1n) >= readFence
    const writer = isTooLow ? before : after && (after.fence ?? Infinity) <= readFence ? after : undefined
    if (!writer) continue
    const [from, at] = isTooLow ? [writer.from, reader.from] : [reader.from, writer.from]
    const order = `${isTooLow ? 'after' : 'before'} ${describe(writer)}`
    const message = `${workerName(reader.worker)} read "${key}" with ${readFence} ${order}`
    yield {
      check: 'fences',
      at,
      message,
      waivedBy: findWaiver('fences', from, at) ?? findWaiver('exclusion', from, at),
    }
  }
}

function* repeatedSlots(holds: readonly Hold[], findWaiver: FindWaiver): Generator<Finding> {
  const runs = new Map<string, Hold>()
  for (const hold of holds) {
    if (hold.slot === undefined) continue
    const id = `${hold.workload} ${hold.slot}`
    const first = runs.get(id)
    runs.set(id, hold)
    if (!first) continue
    const message = `${describe(first)} and ${describe(hold)} both ran slot ${hold.slot}`
    yield { check: 'once', at: hold.from, message, waivedBy: findWaiver('once', first.from, hold.from) }
  }
}

function* lostUpdates({ writes }: History, findWaiver: FindWaiver): Generator<Finding> {
  for (const { hold, at, fenced } of writes) {
    if (fenced !== 'lost') continue
    const message = `an acknowledged update of "${hold.key}" by ${describe(hold)} was overwritten`
    yield { check: 'updates', at, message, waivedBy: findWaiver('fences', hold.from, at) }
  }
}
