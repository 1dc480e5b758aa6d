/** Injects faults into `holdfast run` and checks that its process tree is dead before the next holder starts. */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { constants } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { openRaw } from '../sqlite/raw.js'
import { alive, type CliFixture, eventually, type Running, tryKill } from './fixture.js'

const source = (name: string) => fileURLToPath(new URL(`../../../../test/support/cli/${name}`, import.meta.url))
const FAMILY = ['command', 'child', 'grandchild', 'session', 'orphan']

/** The faults that can be injected, with their descriptions. */
export const LOSSES = {
  hang: 'holdfast blocks forever on a file lock',
  error: 'file locks fail',
  revoke: 'holdfast revoke',
  stop: 'SIGSTOP of holdfast',
  kill: 'kill -9 of holdfast',
  watchdog: 'kill -9 of its watchdog, and once it is replaced, of holdfast',
  both: 'kill -9 of holdfast and the watchdog together',
  backup: 'kill -9 of the backup watchdog, and once it is replaced, of holdfast and the watchdog together',
  /** The control case: no process is left to kill the command, so the round must detect an overlap. */
  all: 'kill -9 of holdfast and both watchdogs together',
  /** Another control case: the command shows no activity, but anyone could resume it. */
  'all-stopped': 'the same, and then SIGSTOP of the process tree',
} as const
export type Loss = keyof typeof LOSSES

export interface Round {
  /** The time from the tree's last activity to the start of the next command. Negative if they overlapped. */
  readonly gapMs: number
  /** The processes that could still work when the next command started, with their states. */
  readonly alive: readonly string[]
  /** The time from the fault to the start of the next command. */
  readonly afterMs: number
  /** The first holder's exit code, or `null` if it was killed. */
  readonly code: number | null
  readonly stderr: string
}

/** A library that makes the file locks of one process fail. */
export function failingLocks(cli: CliFixture): string {
  const shim = join(cli.directory, 'failing-locks.so')
  if (!existsSync(shim)) execFileSync('cc', ['-shared', '-fPIC', '-o', shim, source('failing-locks.c'), '-ldl'])
  return shim
}

/**
 * The next holder's command, which prints the time and the state of each remaining process. It reads the pending
 * signals first, so that a signal which is delivered meanwhile shows in the state.
 */
const NEXT = `for name in ${FAMILY.join(' ')}; do
  read -r pid < "$0/$name.pid"
  pending=
  while read -r field mask; do
    case $field in SigPnd:|ShdPnd:) pending="$pending $mask" ;; esac
  done < "/proc/$pid/status"
  read -r stat < "/proc/$pid/stat" && echo "process $name$pending \${stat##*) }"
done 2>/dev/null
echo "started $(date +%s%N)"`

/** The kernel's flag for a process that has begun to exit. */
const PF_EXITING = 4

/**
 * A killed process needs CPU time to exit, so on a busy machine it stays listed, although it can run no more of its
 * own code. A stopped one can be resumed.
 */
function parseProcess(line: string): { name: string; state: 'dead' | 'stopped' | 'running' } {
  const [, name, ownSignals, sharedSignals, state, , , , , , flags] = line.split(' ')
  const pending = BigInt(`0x${ownSignals}`) | BigInt(`0x${sharedSignals}`)
  const isPending = (signal: NodeJS.Signals) => (pending >> BigInt(constants.signals[signal] - 1)) % 2n === 1n
  if ('ZX'.includes(state) || Number(flags) & PF_EXITING || isPending('SIGKILL')) return { name, state: 'dead' }
  return { name, state: state === 'T' || isPending('SIGSTOP') ? 'stopped' : 'running' }
}

/** Longer than any TTL that is used here. */
const STUCK_MS = 6_000
const KILL_MS = 10_000

export async function runRound(cli: CliFixture, loss: Loss, ttl: string, delayMs: number): Promise<Round> {
  const directory = join(cli.directory, `${loss}-${delayMs}-${process.hrtime.bigint()}`)
  mkdirSync(directory)
  const fault = join(directory, 'fault')
  const env = { LD_PRELOAD: failingLocks(cli), FAILING_LOCKS: fault }
  // The key passes through the backup watchdog, which is a shell.
  const key = `round  $(exit) "'; * \\ ${directory}`
  const first = cli.start(['run', '--ttl', ttl, key, '--', 'python3', source('family.py'), directory], { env })
  await eventually(
    'the process tree has started',
    () => FAMILY.every((name) => ticks(directory, name).length > 0),
    20_000,
  )
  for (const name of FAMILY) cli.track(pidOf(directory, name))
  const next = cli.start(['run', '--ttl', ttl, key, '--', 'sh', '-c', NEXT, directory])
  await next.waitForOutput(/waiting/)
  await pause(delayMs)
  const faultAt = Date.now()
  await injectFault(cli, loss, first, key, fault)
  if (loss === 'all-stopped') for (const name of FAMILY) process.kill(pidOf(directory, name), 'SIGSTOP')
  // If holdfast is stopped during a write, it keeps the lease file locked until it resumes.
  if (loss === 'stop') setTimeout(() => first.process.kill('SIGCONT'), STUCK_MS).unref()
  const { stdout } = await next.ended
  const startedAt = Number(/started (\d+)/.exec(stdout)?.[1]) / 1e6
  const listed = (stdout.match(/^process .*/gm) ?? []).map(parseProcess)
  // holdfast stops a tree, searches for more members, and then kills them all. On a busy machine the search is slow.
  // A stopped process must therefore die without help, and `gapMs` shows whether it worked again before that.
  const isLeftStopped = ({ name, state }) => state === 'stopped' && alive(pidOf(directory, name))
  await eventually('the stopped processes are dead', () => !listed.some(isLeftStopped), KILL_MS).catch(() => {})
  const survivors = listed.filter((each) => each.state === 'running' || isLeftStopped(each))
  const lastAt = Math.max(...FAMILY.map((name) => Number(ticks(directory, name).at(-1)) / 1e6))
  for (const { name } of survivors) killAll(pidOf(directory, name))
  // SQLite would keep retrying the failed lock for many seconds.
  if (loss === 'error') rmSync(fault)
  if (loss === 'hang') first.process.kill('SIGKILL')
  first.process.kill('SIGCONT')
  const { code, stderr } = await first.ended
  const names = survivors.map(({ name, state }) => `${name} (${state})`)
  return { gapMs: startedAt - lastAt, alive: names, afterMs: startedAt - faultAt, code, stderr }
}

/** @throws if the process tree overlapped with the next holder's command. */
export function assertNoOverlap(loss: Loss, { gapMs, alive, afterMs }: Round): void {
  const when = `the next holder's command started ${afterMs.toFixed(1)} ms after the fault`
  const activity = `${Math.abs(gapMs).toFixed(1)} ms ${gapMs > 0 ? 'earlier' : 'later'}`
  if (alive.length > 0)
    throw new Error(`${loss}: ${alive.join(', ')} could still work when ${when}; last activity was ${activity}`)
  if (!(gapMs > 0)) throw new Error(`${loss}: the process tree ran for another ${-gapMs} ms when ${when}`)
}

async function injectFault(cli: CliFixture, loss: Loss, { process: first }: Running, key: string, fault: string) {
  const pid = first.pid ?? 0
  const { watchdog, backup } = findHelpers(pid)
  switch (loss) {
    case 'hang':
    case 'error':
      return writeFileSync(fault, loss)
    case 'revoke':
      return void (await cli.run(['revoke', key]))
    case 'stop':
      return void first.kill('SIGSTOP')
    case 'kill':
      return void first.kill('SIGKILL')
    case 'both':
      return killAll(pid, watchdog)
    case 'all':
    case 'all-stopped':
      // Stopped first, so that none of them reacts to the death of another.
      for (const each of [pid, backup, watchdog]) if (each > 0) process.kill(each, 'SIGSTOP')
      return killAll(backup, watchdog, pid)
    case 'watchdog':
      await killHelper(pid, 'watchdog')
      await waitForHelper(pid, 'watchdog')
      return killAll(pid)
    case 'backup':
      killAll(backup)
      // A new backup also gets a new watchdog.
      await eventually('both are replaced', () => !alive(watchdog) && findHelpers(pid).backup > 0)
      return killAll(pid, findHelpers(pid).watchdog)
  }
}

/** Waits for a helper and returns its PID. Do not read it again: that could give 0, which signals our own group. */
export async function waitForHelper(holdfast: number, name: 'watchdog' | 'backup', withinMs = 10_000): Promise<number> {
  let pid = 0
  const isRunning = () => {
    pid = findHelpers(holdfast)[name]
    return pid > 0
  }
  await eventually(`the ${name} is running`, isRunning, withinMs)
  return pid
}

/** Waits for the early renewal that records the command and its watchdog in the lease file. */
export async function waitForRegistration(cli: CliFixture, holdfast: number): Promise<void> {
  const watchdog = new RegExp(`\\b${await waitForHelper(holdfast, 'watchdog')}\\b`)
  const database = openRaw(cli.db)
  try {
    const rows = database.prepare('SELECT * FROM holdfast_leases')
    await eventually('the processes are recorded', () => watchdog.test(JSON.stringify(rows.all())))
  } finally {
    database.close()
  }
}

/** Kills a helper and waits for its exit, so that it cannot be mistaken for its replacement. */
export async function killHelper(holdfast: number, name: 'watchdog' | 'backup'): Promise<void> {
  let pid = 0
  // Retry, because holdfast may be replacing this helper already.
  const isKilled = () => {
    pid = findHelpers(holdfast)[name]
    return pid > 0 && tryKill(pid)
  }
  await eventually(`the ${name} is killed`, isKilled, 10_000)
  await eventually(`the ${name} is dead`, () => !alive(pid))
}

/** Returns holdfast's helper processes, oldest first. One that is being replaced is listed with its replacement. */
export const listHelpers = (holdfast: number) =>
  (readOrEmpty(`/proc/${holdfast}/task/${holdfast}/children`).match(/\d+/g) ?? []).flatMap((pid) => {
    const line = readOrEmpty(`/proc/${pid}/cmdline`)
    if (!line.includes('watchdog-main')) return []
    return [{ name: line.startsWith('/bin/sh') ? 'backup' : 'watchdog', pid: Number(pid) }]
  })

/** Returns the PIDs of holdfast's helper processes, with 0 for one that is not running. */
export function findHelpers(holdfast: number): { watchdog: number; backup: number } {
  return { watchdog: 0, backup: 0, ...Object.fromEntries(listHelpers(holdfast).map(({ name, pid }) => [name, pid])) }
}

function readOrEmpty(path: string): string {
  try {
    return readFileSync(path, 'latin1')
  } catch {
    return ''
  }
}

function killAll(...pids: readonly number[]): void {
  for (const pid of pids) if (pid > 0) tryKill(pid)
}

const ticks = (directory: string, name: string): string[] =>
  readOrEmpty(join(directory, name)).trim().split('\n').filter(Boolean)
const pidOf = (directory: string, name: string): number => Number(readOrEmpty(join(directory, `${name}.pid`)))
const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))
