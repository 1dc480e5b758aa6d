/**
 * Stages the disputed Redlock cases on real Redis servers, and compares each outcome with the simulator's.
 *
 * The soak needs libfaketime. In the clock and restart cases, A holds the key on servers 1 to 3, the fault hits server
 * 3, and B tries servers 3 to 5. The script checks the order of events, and fails on an unexplained difference from the
 * simulator. One difference is expected: a simulated server times its own grace period, whereas a Redis client notices
 * a jump of 24 s and uses its own clock.
 */

import { errorMessage } from '../../src/util/error-message.js'
import { SCENARIOS, type Scenario } from '../simulation/scenarios/index.js'
import { shutDown } from '../torture/servers/process.js'
import { CASES, DIFFERENCES, type Observation } from './redlock-cases/cases.js'
import { StagingError } from './redlock-cases/stage.js'

export const summary = '[SCENARIO…]: the disputed Redlock cases on five Redis servers; needs libfaketime'

const ATTEMPTS = 3
const JOBS = 3

export async function run(args: readonly string[]): Promise<void> {
  const names = Object.keys(CASES)
  if (!args.every((name) => names.includes(name))) throw new Error(`unknown scenario. Use: ${names.join(', ')}`)
  const queue = SCENARIOS.filter(({ name }) => args.length === 0 || args.includes(name))
  const job = async () => {
    for (let scenario = queue.shift(); scenario; scenario = queue.shift()) {
      const stage = CASES[scenario.name]
      if (stage) console.log(await compare(scenario, stage))
    }
  }
  await Promise.all(Array.from({ length: JOBS }, job)).finally(shutDown)
}

/** Repeats a case only if it could not be staged, never because of its outcome. */
async function observe(name: string, stage: () => Promise<Observation>): Promise<Observation> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await stage()
    } catch (error) {
      const outcome = `No outcome: ${errorMessage(error)}`
      if (!(error instanceof StagingError) || attempt === ATTEMPTS) return { outcome }
      console.error(`${name}: ${error.message}; starting again`)
    }
  }
}

async function compare(scenario: Scenario, stage: () => Promise<Observation>): Promise<string> {
  const simulated = await scenario.run()
  const { outcome, refusals = [] } = await observe(scenario.name, stage)
  const difference = DIFFERENCES[scenario.name]
  const isExpected = outcome === (difference ?? simulated).outcome
  if (!isExpected) process.exitCode = 1
  const verdict = difference ? `differs. ${difference.cause}` : 'agrees'
  return [
    `${scenario.name}: ${isExpected ? verdict : 'FAILED'}`,
    `  simulator: ${simulated.outcome}`,
    `  Redis:     ${outcome}`,
    ...(refusals.length > 0 ? [`  refused attempts: ${refusals.length}; the last: ${refusals.at(-1)}`] : []),
  ].join('\n')
}
