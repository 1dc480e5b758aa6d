import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { MAIN } from '../test/support/cli/fixture.js'
import { STREAM } from '../test/support/cli/stream.js'
import { medianOf } from './support/median.js'
import { type Sandbox, withSandbox } from './support/sandbox.js'

export const summary = 'stdin-to-stdout throughput of a command, with and without a lease: [GB, 10] [pairs, 5]'

/** The target duration under a lease, relative to running the command directly. */
const TIMES = 1.05

export async function run([gigabytes = '10', pairs = '5']: readonly string[]): Promise<void> {
  const bytes = Number(gigabytes) * 1e9
  const ratios: number[] = []
  await withSandbox((sandbox) => {
    for (let pair = 1; pair <= Number(pairs); pair++) ratios.push(ratioOf(pair, bytes, sandbox))
  })
  const { median, low, high } = medianOf(ratios)
  const isMet = median <= TIMES
  const [middle, from, to] = [median, low, high].map((ratio) => ratio.toFixed(3))
  console.log(`every byte unchanged; median of ${pairs} pairs: time × ${middle} (${from} to ${to})`)
  console.log(`goal: at most × ${TIMES}; met: ${isMet ? 'yes' : 'no'}`)
  if (!isMet) process.exitCode = 1
}

/** Measures one pair of runs, alternating their order to cancel out drift. */
function ratioOf(pair: number, bytes: number, sandbox: Sandbox): number {
  const seconds = { alone: 0, leased: 0 }
  for (const variant of pair % 2 ? (['alone', 'leased'] as const) : (['leased', 'alone'] as const))
    seconds[variant] = secondsOf(variant, bytes, sandbox)
  const ratio = seconds.leased / seconds.alone
  const [alone, leased] = [seconds.alone, seconds.leased].map((each) => `${(bytes / 1e6 / each).toFixed(0)} MB/s`)
  console.log(`pair ${pair}: alone ${alone}, under a lease ${leased}: time × ${ratio.toFixed(3)}`)
  return ratio
}

/** Returns the duration of the copy, as measured by the command itself. */
function secondsOf(variant: 'alone' | 'leased', bytes: number, sandbox: Sandbox): number {
  const stream = `${process.execPath} ${STREAM}`
  const copy = `${stream} copy report`
  const command = variant === 'alone' ? copy : `${process.execPath} ${MAIN} run k -- ${copy}`
  const line = `${stream} write ${bytes} | ${command} | ${stream} check ${bytes}`
  const { status, stdout, stderr } = spawnSync('sh', ['-c', line], { ...sandbox, encoding: 'utf8' })
  if (status !== 0 || stderr !== '' || !stdout.endsWith(' bytes unchanged\n'))
    throw new Error(`${line}\n${stdout}${stderr}`)
  return Number(readFileSync(join(sandbox.cwd, 'report'), 'utf8'))
}
