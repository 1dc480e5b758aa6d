/** Runs every pattern in virtual time, with a store, options and faults that each seed draws. */
import { inspect, parseArgs } from 'node:util'
import { runFleets } from '../../test/support/swarm-simulation/fleet-seeds.js'
import { findMutants, MUTANTS } from '../../test/support/swarm-simulation/mutants.js'
import { drawPlan } from '../../test/support/swarm-simulation/plan.js'
import type { Violation } from '../../test/support/swarm-simulation/records.js'
import { type Coverage, count, playAndCheck, runSwarm } from '../../test/support/swarm-simulation/swarm.js'

export const summary =
  '[--seeds 2000] [--first 1] [--seed N] [--mutants] [--fleets]: simulates drawn stores, patterns, options and faults'

const OPTIONS = {
  seeds: { type: 'string', default: '2000' },
  first: { type: 'string', default: '1' },
  /** Prints the configuration and timeline of this seed. */
  seed: { type: 'string' },
  /** Makes each pattern ignore each of its options in turn, and fails unless a check notices. */
  mutants: { type: 'boolean' },
  /** Plays minutes in the life of a distribution for each seed, in place of a few seconds of every pattern. */
  fleets: { type: 'boolean' },
} as const
const BATCH = 500
const MUTANT_LIMIT = 1_000
/** Later failures get one line each. */
const DETAILED_FAILURES = 3

export async function run(args: readonly string[]): Promise<void> {
  const { mutants, fleets, ...values } = parseArgs({ args: [...args], options: OPTIONS }).values
  if (mutants) return runMutants()
  for (const [name, value] of Object.entries(values))
    if (!/^[1-9]\d{0,14}$/.test(value)) throw new Error(`--${name} must be a positive integer, but got "${value}"`)
  if (values.seed) return replay(Number(values.seed))
  const [first, seeds] = [Number(values.first), Number(values.seeds)]
  if (fleets) return reportFleets(first, seeds)
  const coverage: Coverage = {}
  let failures = 0
  for (let done = 0; done < seeds; done += BATCH) {
    const report = await runSwarm({ first: first + done, seeds: Math.min(BATCH, seeds - done) })
    for (const { seed, violations } of report.failures) {
      if (++failures <= DETAILED_FAILURES) printPlan(seed)
      printFailure(seed, failures <= DETAILED_FAILURES ? violations : violations.slice(0, 1))
    }
    for (const [section, counts] of Object.entries(report.coverage))
      for (const [name, times] of Object.entries(counts)) count(coverage, section, name, times)
    if (done > 0 && done % (20 * BATCH) === 0) console.error(`${done} seeds, ${failures} failed`)
  }
  for (const [section, counts] of Object.entries(coverage).sort(byName)) {
    const entries = Object.entries(counts).sort(byName)
    console.log(`${section}: ${entries.map((entry) => entry.join(' ')).join(', ')}`)
  }
  const { user, system } = process.cpuUsage()
  const cpuMs = ((user + system) / 1_000 / seeds).toFixed(1)
  console.log(`\nSeeds ${first} to ${first + seeds - 1}: ${failures} failed, ${cpuMs} ms of CPU per seed`)
}

async function reportFleets(first: number, seeds: number): Promise<void> {
  const failures = await runFleets({ first, seeds })
  for (const failure of failures) console.log(`FAIL ${failure}`)
  console.log(`Fleets ${first} to ${first + seeds - 1}: ${failures.length} broken promises`)
  if (failures.length > 0) process.exitCode = 1
}

async function runMutants(): Promise<void> {
  for (const { name } of MUTANTS) {
    const played = (await findMutants([name], MUTANT_LIMIT))[name]
    console.log(played ? `found after ${played} seeds: ${name}` : `FAIL: no check noticed that ${name}`)
    if (!played) process.exitCode = 1
  }
}

const byName = ([a]: [string, unknown], [b]: [string, unknown]) => a.localeCompare(b, 'en')
const show = (value: unknown) =>
  typeof value === 'string'
    ? value
    : inspect(value, { depth: null, breakLength: Number.POSITIVE_INFINITY, compact: true })

/** Prints the plan, and a timeline of the calls, events and store requests. */
async function replay(seed: number): Promise<void> {
  printPlan(seed)
  const { tally } = await playAndCheck(drawPlan(seed), {}, (at, who, what, details = '') => {
    const { namespace, store, error, ...rest } = details instanceof Error ? { error: details } : Object(details)
    const text = typeof details === 'string' ? details : show({ ...rest, ...(error && { error: error.message }) })
    console.log(`${at.toFixed(1).padStart(9)}  ${who.padEnd(9)} ${what} ${text}`)
  })
  if (tally.violations.length > 0) printFailure(seed, tally.violations)
  else console.log(`Seed ${seed} passed`)
}

function printPlan(seed: number): void {
  const { clients, actions, faults, ...rest } = drawPlan(seed)
  console.log(show(rest))
  for (const [index, client] of clients.entries()) console.log(`  client ${index}: ${show(client)}`)
  for (const { name, ...action } of actions) console.log(`  ${name}: ${show(action)}`)
  for (const fault of faults) console.log(`  fault: ${show(fault)}`)
}

function printFailure(seed: number, violations: readonly Violation[]): void {
  for (const { promise, message } of violations) console.log(`FAIL seed ${seed}, ${promise}: ${message}`)
  console.log(`  Repeat it with: npm run soak -- swarm-simulation --seed ${seed}`)
  process.exitCode = 1
}
