/** `holdfast simulate --scenario NAME` runs one safety experiment. */

import { EXIT, usageError } from '../../../src/cli/exit.js'
import { print, printable } from '../../../src/cli/output/output.js'
import { terminalSize } from '../../../src/cli/output/screen.js'
import { wrap } from '../../../src/cli/output/wrap.js'
import { getOption, has, type Parsed } from '../../../src/cli/parser/args.js'
import { nearest } from '../../../src/util/nearest.js'
import { formatTimeline } from './timeline.js'
import { type Simulator, withSimulators } from './workers.js'

/** Timelines of up to this many lines are printed without `--timeline`. */
const MAX_DEFAULT_LINES = 25
const WIDTH = 100

export const runScenario = (parsed: Parsed): Promise<number> =>
  withSimulators(1, (simulator) => {
    const name = getOption(parsed, 'scenario') ?? ''
    return name === 'list' ? list(simulator, has(parsed, 'json')) : run(name, simulator, parsed)
  })

async function list(simulator: Simulator, json: boolean): Promise<number> {
  const scenarios = await simulator.run('listScenarios')
  const facts = scenarios.flatMap(({ name, claim }) => [name, ...wrapIndented(claim, 2), ''])
  await print(json ? `${JSON.stringify(scenarios, null, 2)}\n` : facts.map((line) => `${line}\n`).join(''))
  return EXIT.ok
}

async function run(name: string, simulator: Simulator, parsed: Parsed): Promise<number> {
  const result = await simulator.run('scenario', name)
  if (!result) throw await unknownScenarioError(name, simulator)
  const { claim, experiment, expected, outcome, moments } = result
  const asExpected = outcome === expected
  if (has(parsed, 'json')) {
    await print(`${JSON.stringify({ name, claim, experiment, expected, outcome, asExpected, moments }, null, 2)}\n`)
    return asExpected ? EXIT.ok : EXIT.no
  }
  const facts = [
    ['Claim', claim],
    ['Experiment', experiment],
    ['Outcome', outcome],
    ['Expected', asExpected ? 'this outcome' : `another outcome: ${expected}`],
  ]
  const lines = formatTimeline(moments, terminalSize()?.columns ?? null)
  const isShown = moments.length > 0 && (has(parsed, 'timeline') || lines.length <= MAX_DEFAULT_LINES)
  const hint = moments.length > 0 && !isShown ? ['', `Add --timeline to see all ${lines.length} lines.`] : []
  const text = facts.flatMap(([head = '', what = '']) => {
    const [first = '', ...rest] = wrapIndented(what, 12)
    return [head.padEnd(12) + first.trimStart(), ...rest]
  })
  await print([...text, ...(isShown ? ['', ...lines] : hint), ''].join('\n'))
  return asExpected ? EXIT.ok : EXIT.no
}

const wrapIndented = (text: string, indent: number): string[] =>
  wrap(printable(text), Math.min(terminalSize()?.columns ?? WIDTH, WIDTH) - indent).map(
    (line) => ' '.repeat(indent) + line,
  )

async function unknownScenarioError(name: string, simulator: Simulator): Promise<Error> {
  const names = (await simulator.run('listScenarios')).map((claim) => claim.name)
  const near = nearest(name, names)
  const hint = near ? `did you mean ${near}?` : 'see holdfast simulate --scenario list'
  return usageError(`unknown scenario ${JSON.stringify(name)}; ${hint}`)
}
