/** `holdfast simulate --scenario NAME`: a disputed claim, tried out. */
import { has, optionOf, type Parsed } from '../parser/args.js'
import { EXIT, usageError } from '../exit.js'
import { wrap } from '../parser/help.js'
import { nearest } from '../parser/nearest.js'
import { print, printable } from '../output/output.js'
import { terminalSize } from '../output/screen.js'
import { type Simulator, withSimulators } from '../simulators.js'
import { timeline } from './timeline.js'

/** As many lines as can be taken in at a glance are shown without being asked for. */
const SHORT = 25
const WIDTH = 100

export const scenario = (parsed: Parsed): Promise<number> =>
  withSimulators(1, (simulator) => {
    const name = optionOf(parsed, 'scenario') ?? ''
    return name === 'list' ? list(simulator, has(parsed, 'json')) : run(name, simulator, parsed)
  })

async function list(simulator: Simulator, json: boolean): Promise<number> {
  const claims = await simulator.ask('claims')
  const facts = claims.flatMap(({ name, claim }) => [name, ...wrapped(claim, 2), ''])
  await print(json ? `${JSON.stringify(claims, null, 2)}\n` : facts.map((line) => `${line}\n`).join(''))
  return EXIT.ok
}

async function run(name: string, simulator: Simulator, parsed: Parsed): Promise<number> {
  const found = await simulator.ask('scenario', name)
  if (!found) throw await unknown(name, simulator)
  const { claim, experiment, expected, outcome, moments } = found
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
  const lines = timeline(moments, terminalSize()?.columns ?? null)
  const isShown = moments.length > 0 && (has(parsed, 'timeline') || lines.length <= SHORT)
  const hint = moments.length > 0 && !isShown ? ['', `What happened, in ${lines.length} lines: add --timeline`] : []
  const text = facts.flatMap(([head = '', what = '']) => {
    const [first = '', ...rest] = wrapped(what, 12)
    return [head.padEnd(12) + first.trimStart(), ...rest]
  })
  await print([...text, ...(isShown ? ['', ...lines] : hint), ''].join('\n'))
  return asExpected ? EXIT.ok : EXIT.no
}

const wrapped = (text: string, indent: number): string[] =>
  wrap(printable(text), Math.min(terminalSize()?.columns ?? WIDTH, WIDTH) - indent).map(
    (line) => ' '.repeat(indent) + line,
  )

async function unknown(name: string, simulator: Simulator): Promise<Error> {
  const names = (await simulator.ask('claims')).map((claim) => claim.name)
  const near = nearest(name, names)
  const hint = near ? `did you mean ${near}?` : 'holdfast simulate --scenario list shows all'
  return usageError(`there is no scenario ${JSON.stringify(name)}; ${hint}`)
}
