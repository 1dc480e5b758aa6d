import { spawnSync } from 'node:child_process'
import { MAIN } from '../test/support/cli/fixture.js'
import { type Median, medianOf } from './support/median.js'
import { type Sandbox, withSandbox } from './support/sandbox.js'

export const summary = 'startup time of holdfast run compared with flock and node -e 0: [rounds, 40]'

/** The target is `TIMES` times the duration of `node -e 0`, plus `PLUS_MS`. */
const TIMES = 1.5
const PLUS_MS = 30

const node = process.execPath
const COMMANDS: Record<string, readonly [string, ...string[]]> = {
  'node -e 0': [node, '-e', '0'],
  'flock f true': ['flock', 'f', 'true'],
  'holdfast --version': [node, MAIN, '--version'],
  'holdfast run k -- true': [node, MAIN, 'run', 'k', '--', 'true'],
}
const NODE = 'node -e 0'
const RUN = 'holdfast run k -- true'

export async function run([rounds = '40']: readonly string[]): Promise<void> {
  await withSandbox((sandbox) => report(measure(Number(rounds), sandbox)))
}

/** Returns each command's durations in ms. Commands are interleaved so that noise affects all alike. */
function measure(rounds: number, sandbox: Sandbox): Map<string, number[]> {
  const times = new Map(Object.keys(COMMANDS).map((name) => [name, [] as number[]]))
  // Discard the first round, which creates the lease file and warms the disk cache.
  for (let round = 0; round <= rounds; round++) {
    const order = Object.entries(COMMANDS)
    if (round % 2) order.reverse()
    for (const [name, [file, ...args]] of order) {
      const began = performance.now()
      const { status, error, stderr } = spawnSync(file, args, { ...sandbox, stdio: ['ignore', 'ignore', 'pipe'] })
      const ms = performance.now() - began
      if (status !== 0) throw new Error(`${name} ended with ${status}: ${error?.message ?? stderr}`)
      if (round > 0) times.get(name)?.push(ms)
    }
  }
  return times
}

function report(times: Map<string, number[]>): void {
  const ofNode = times.get(NODE) ?? []
  console.log(`${ofNode.length} rounds, interleaved; medians with 95% confidence intervals\n`)
  console.log(`${''.padEnd(24)}${'ms'.padEnd(26)}times node -e 0`)
  for (const [name, all] of times) {
    const ratios = all.map((ms, round) => ms / (ofNode[round] ?? Number.NaN))
    console.log(`${name.padEnd(24)}${shown(medianOf(all), 1).padEnd(26)}${shown(medianOf(ratios), 2)}`)
  }
  const beyond = medianOf((times.get(RUN) ?? []).map((ms, round) => ms - TIMES * (ofNode[round] ?? Number.NaN)))
  const isMet = beyond.median <= PLUS_MS
  console.log(`\ngoal: ${RUN} takes at most ${TIMES} × ${NODE} + ${PLUS_MS} ms`)
  console.log(`it takes ${TIMES} × ${NODE} + ${shown(beyond, 1)} ms; goal met: ${isMet ? 'yes' : 'no'}`)
  if (!isMet) process.exitCode = 1
}

const shown = ({ median, low, high }: Median, digits: number): string =>
  `${median.toFixed(digits)} (${low.toFixed(digits)} to ${high.toFixed(digits)})`
