import { spawnSync } from 'node:child_process'
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { buildExecutable } from '../scripts/executable/build.js'
import { cliBeside } from '../test/support/host/packaging.js'
import { type Median, medianOf } from './support/median.js'
import { type Sandbox, withSandbox } from './support/sandbox.js'

export const summary = 'startup time of holdfast run, from npm and as an executable, over node -e 0: [rounds, 40]'

/** `run` may take this many times as long as `node -e 0` on the same version of Node.js. */
const GOAL = 3.5
const RUN = ['run', 'k', '--', 'true']
const TICK_MS = 10

interface Command {
  readonly name: string
  readonly argv: readonly string[]
  /** Absent if the command is itself a baseline. */
  readonly baseline?: Command
  readonly hasGoal?: boolean
  readonly wallMs: number[]
  cpuMs: number
}

const command = (name: string, argv: readonly string[], baseline?: Command, hasGoal = false): Command => ({
  name,
  argv,
  ...(baseline && { baseline }),
  hasGoal,
  wallMs: [],
  cpuMs: 0,
})

export async function run([rounds = '40']: readonly string[]): Promise<void> {
  await withSandbox(async (sandbox) => {
    const { file, node: embedded } = await buildExecutable(join(sandbox.cwd, 'executable'))
    // As npm installs it: without the development dependencies or a code cache.
    const main = cliBeside(sandbox.cwd)
    for (const name of readdirSync(dirname(main))) if (name.endsWith('.cache')) rmSync(join(dirname(main), name))
    const own = command(`${process.version}: node -e 0`, [process.execPath, '-e', '0'])
    const other = command(`${embedded.version}: node -e 0`, [embedded.file, '-e', '0'])
    const commands = [
      own,
      command('  flock f true', ['flock', 'f', 'true'], own),
      command('  npm package', [process.execPath, main, ...RUN], own, true),
      command('  without its code cache', [process.execPath, join(main, '../cli-main.js'), ...RUN], own),
      other,
      command('  npm package', [embedded.file, main, ...RUN], other, true),
      command('  executable', [file, ...RUN], other, true),
    ]
    measure(commands, Number(rounds), sandbox)
    report(commands, Number(rounds))
  })
}

/** The CPU time of the children that have exited, including that of their watchdogs. */
function childrenCpuMs(): number {
  const stat = readFileSync('/proc/self/stat', 'latin1')
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return (Number(fields[13]) + Number(fields[14])) * TICK_MS
}

/** Commands are interleaved so that noise affects all alike. */
function measure(commands: readonly Command[], rounds: number, { cwd, env: given }: Sandbox): void {
  // This variable delays every start of Node.js, which would flatter the ratios.
  const { NODE_EXTRA_CA_CERTS: _, ...env } = given
  // Discard the first round, which creates the lease file and the code caches.
  for (let round = 0; round <= rounds; round++) {
    for (const each of round % 2 ? commands.toReversed() : commands) {
      const [file = '', ...args] = each.argv
      const [cpuBefore, began] = [childrenCpuMs(), performance.now()]
      const { status, error, stderr } = spawnSync(file, args, { cwd, env, stdio: ['ignore', 'ignore', 'pipe'] })
      const ms = performance.now() - began
      if (status !== 0) throw new Error(`${each.argv.join(' ')} ended with ${status}: ${error?.message ?? stderr}`)
      if (round === 0) continue
      each.wallMs.push(ms)
      each.cpuMs += childrenCpuMs() - cpuBefore
    }
  }
}

function report(commands: readonly Command[], rounds: number): void {
  const row = (...cells: string[]) => console.log(cells.map((cell, at) => cell.padEnd(at < 3 ? 26 : 8)).join(''))
  console.log(`holdfast ${RUN.join(' ')}, ${rounds} interleaved rounds`)
  console.log('wall time: medians with 95% confidence intervals; CPU time: means, with the watchdogs\n')
  row('', 'wall ms', 'times node -e 0', 'CPU ms', 'times', `at most ${GOAL}`)
  for (const each of commands) {
    const { name, wallMs, cpuMs, baseline = each, hasGoal } = each
    const ratio = medianOf(wallMs.map((ms, round) => ms / (baseline.wallMs[round] ?? Number.NaN)))
    const verdict = hasGoal ? (ratio.median <= GOAL ? 'yes' : 'no') : ''
    const cpu = [(cpuMs / rounds).toFixed(0), (cpuMs / baseline.cpuMs).toFixed(2)]
    row(name, shown(medianOf(wallMs), 1), shown(ratio, 2), ...cpu, verdict)
    if (verdict === 'no') process.exitCode = 1
  }
}

const shown = ({ median, low, high }: Median, digits: number): string =>
  `${median.toFixed(digits)} (${low.toFixed(digits)} to ${high.toFixed(digits)})`
