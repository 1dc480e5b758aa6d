import type { Parsed } from '../parser/args.js'
import { type Way, wayOf } from '../simulate/asked.js'

/** Each is loaded when it is asked for. */
const WAYS: Record<Way, () => Promise<(parsed: Parsed) => Promise<number>>> = {
  seeds: async () => (await import('../simulate/many.js')).many,
  seed: async () => (await import('../simulate/one.js')).one,
  scenario: async () => (await import('../simulate/scenario.js')).scenario,
}

/** `holdfast simulate`: many schedules of faults, one of them, or a disputed claim. Exit 1 when something was not as promised. */
export async function simulate(parsed: Parsed): Promise<number> {
  const way = await WAYS[wayOf(parsed)]()
  return way(parsed)
}
