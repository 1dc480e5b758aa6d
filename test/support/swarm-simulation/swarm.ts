/** Runs seeds, and counts what they covered. */
import { withoutStacks } from '../../../lab/simulation/without-stacks.js'
import { start } from './calls.js'
import { checkCalls } from './check-calls.js'
import { checkHolds } from './check-holds.js'
import { checkJobs } from './check-jobs.js'
import { checkOperations } from './check-operations.js'
import type { Defect } from './client.js'
import { allActions, drawPlan, type Plan } from './plan.js'
import type { Violation } from './records.js'
import { World } from './world.js'

/** By section, then by name. */
export type Coverage = Record<string, Record<string, number>>

export interface Report {
  readonly coverage: Coverage
  readonly failures: { readonly seed: number; readonly violations: readonly Violation[] }[]
}

export async function playAndCheck(plan: Plan, defect?: Defect, log?: ConstructorParameters<typeof World>[2]) {
  const world = new World(plan, defect, log)
  const onRejection = (error: unknown) => world.tally.expect('errors', 'process', false, () => `unhandled: ${error}`)
  process.on('unhandledRejection', onRejection)
  try {
    await world.play(start)
  } finally {
    process.off('unhandledRejection', onRejection)
  }
  for (const check of [checkHolds, checkCalls, checkJobs, checkOperations]) check(world)
  return world
}

export const runSwarm = ({ first, seeds }: { first: number; seeds: number }): Promise<Report> =>
  withoutStacks(async () => {
    const report: Report = { coverage: {}, failures: [] }
    for (let seed = first; seed < first + seeds; seed++) {
      const world = await playAndCheck(drawPlan(seed))
      const { violations } = world.tally
      if (violations.length > 0) report.failures.push({ seed, violations })
      addCoverage(report.coverage, world)
    }
    return report
  })

export function count(coverage: Coverage, section: string, name: string, times = 1): void {
  coverage[section] ??= {}
  coverage[section][name] = (coverage[section][name] ?? 0) + times
}

function addCoverage(coverage: Coverage, { plan, tally, holds, warnings }: World): void {
  count(coverage, 'Seeds by store', plan.store)
  for (const kind of plan.faults.length > 0 ? new Set(plan.faults.map(({ kind }) => kind)) : ['none'])
    count(coverage, 'Seeds by fault', kind)
  for (const code of warnings) count(coverage, 'Seeds by warning', code)
  for (const { options, close } of plan.clients) {
    for (const name in options) count(coverage, 'Options of createLeases', name)
    for (const name in close?.options) count(coverage, 'Options of close', name)
  }
  for (const { pattern, method, options, lock } of allActions(plan)) {
    count(coverage, 'Calls by method', method)
    for (const name in { ...options, ...lock }) count(coverage, `Options of ${pattern}`, name)
  }
  for (const { call, loss } of holds) {
    count(coverage, 'Leases by pattern', call.action.pattern)
    if (loss) count(coverage, 'Losses by reason', loss.reason)
  }
  for (const [id, times] of tally.counts) {
    const [promise, pattern] = id.split('\t')
    count(coverage, `Checks of ${promise}`, pattern, times)
  }
}
