import type { Parsed } from '../parser/args.js'
import { type Way, wayOf } from '../simulate/asked.js'

/** Each mode is loaded on demand. */
const MODES: Record<Way, () => Promise<(parsed: Parsed) => Promise<number>>> = {
  seeds: async () => (await import('../simulate/many.js')).many,
  seed: async () => (await import('../simulate/one.js')).one,
  scenario: async () => (await import('../simulate/scenario.js')).scenario,
}

/** Runs `holdfast simulate`. Returns exit code 1 if a check fails or a scenario has an unexpected outcome. */
export async function simulate(parsed: Parsed): Promise<number> {
  const run = await MODES[wayOf(parsed)]()
  return run(parsed)
}
