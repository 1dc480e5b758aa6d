import assert from 'node:assert/strict'
import { replayCommand } from '../../../lab/cli/simulate/options.js'
import type { Setting, Tally } from '../../../lab/simulation/index.js'
import { runInWorker } from '../processes/run-in-worker.js'

/** Simulates that many consecutive seeds. On a violation, fails with the command that reproduces it. */
export async function simulate(setting: Setting, schedules: number, firstSeed = 1): Promise<Tally> {
  const simulation = new URL('../../../lab/simulation/index.js', import.meta.url)
  const tally = await runInWorker<Tally>(simulation, 'campaign', setting, firstSeed, schedules)
  const [first] = tally.failures
  const command = replayCommand(setting, first?.seed ?? 1)
  assert.equal(first, undefined, `${JSON.stringify(first?.violations, null, 2)}\n${command}`)
  return tally
}
