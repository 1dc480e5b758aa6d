/** The tasks that a simulator worker runs. Arguments and results must be plain data, since they cross threads. */
import {
  type CheckName,
  campaign,
  check,
  type Finding,
  play,
  SCENARIOS,
  type Scenario,
  type Setting,
  scheduleOf,
  shrink,
  type Tally,
  unexpected,
} from '../../simulation/index.js'
import { applyFaultFilter, type FaultFilter, listFaults } from './fault-filter.js'
import type { Replay } from './replay.js'

export type Tasks = typeof TASKS
export interface Request {
  readonly name: keyof Tasks
  readonly args: readonly unknown[]
}

/** The description of a scenario. */
export type ScenarioInfo = Omit<Scenario, 'run'>

export const TASKS = {
  campaign: (setting: Setting, first: number, count: number): Promise<Tally> => campaign(setting, first, count),

  /** Returns a minimal set of faults with which the check still fails. */
  shrink: async (setting: Setting, seed: number, name: CheckName): Promise<FaultFilter> =>
    listFaults(await shrink(scheduleOf(seed, setting), name)),

  replay: async (setting: Setting, seed: number, filter: FaultFilter | null): Promise<Replay> => {
    const whole = scheduleOf(seed, setting)
    const outcome = await play(filter ? applyFaultFilter(whole, filter) : whole, true)
    const { schedule, history } = outcome
    const { moments, holds, writes } = history
    const violations = unexpected(outcome)
    const names = violations.map((violation) => violation.check)
    const expected = check(outcome).filter((violation) => !names.includes(violation.check))
    return { schedule, incidents: whole.incidents.length, moments, holds, writes, violations, expected }
  },

  listScenarios: async (): Promise<readonly ScenarioInfo[]> => SCENARIOS.map(describeScenario),

  scenario: async (name: string): Promise<(ScenarioInfo & Finding) | null> => {
    const scenario = SCENARIOS.find((each) => each.name === name)
    return scenario ? { ...describeScenario(scenario), ...(await scenario.run()) } : null
  },
}

const describeScenario = ({ name, claim, experiment, expected }: Scenario): ScenarioInfo => ({
  name,
  claim,
  experiment,
  expected,
})
