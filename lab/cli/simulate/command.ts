import type { Parsed } from '../../../src/cli/parser/args.js'
import { type Mode, selectMode } from './options.js'

/** Each mode is loaded on demand. */
const MODES: Record<Mode, () => Promise<(parsed: Parsed) => Promise<number>>> = {
  seeds: async () => (await import('./campaign.js')).runCampaign,
  seed: async () => (await import('./single-seed.js')).runSingleSeed,
  scenario: async () => (await import('./scenario.js')).runScenario,
}

/** Runs `holdfast simulate`. Returns exit code 1 if a check fails or a scenario has an unexpected outcome. */
export async function simulate(parsed: Parsed): Promise<number> {
  const run = await MODES[selectMode(parsed)]()
  return run(parsed)
}
