import { isUtf8 } from 'node:buffer'
import { type ChildProcess, type IOType, spawn } from 'node:child_process'
import { accessSync, constants as fileModes, readFileSync, statSync } from 'node:fs'
import { constants } from 'node:os'
import type { Readable } from 'node:stream'
import { shellWord } from '../../display/shell.js'
import { nextLoopIteration } from '../../runtime/environment.js'
import { CliError, EXIT, signalExitCode, usageError } from '../exit.js'
import type { Cgroup } from './cgroup.js'
import { withInherited } from './descriptors.js'
import { COOKIE } from './members.js'
import { candidatePaths, describeNotFound } from './not-found.js'
import { canSeeProcesses, readProcess } from './processes.js'
import { sharedTerminal } from './terminal.js'
import { ProcessTree } from './tree.js'

export type CommandResult =
  | {
      readonly kind: 'ended'
      readonly exitCode: number
      readonly description: string
      /** Exactly one of `code` and `signal` is set. */
      readonly code: number | null
      readonly signal: NodeJS.Signals | null
    }
  | { readonly kind: 'not-started'; readonly exitCode: number; readonly why: string }

export interface StartedCommand {
  /** `null` if the command could not be started. */
  readonly tree: ProcessTree | null
  readonly ended: Promise<CommandResult>
}

export interface LaunchOptions {
  readonly stdio?: readonly [IOType | number, IOType | number, IOType | number]
  /** Written to a stdin of `pipe`. */
  readonly input?: string | Buffer
  readonly cwd?: string | undefined
  /** Gives the command its own session even on a terminal. */
  readonly isDetached?: boolean
  /** Receives a stdout and stderr of `pipe`. */
  onOutput?(stream: Readable, fd: 1 | 2): void
}

/**
 * Spawns the command without a shell, by default with inherited stdio. It gets its own process group, so that it can be
 * signalled as a whole, unless it shares holdfast's terminal, which it would then lose.
 */
export function startCommand(
  command: readonly string[],
  env: NodeJS.ProcessEnv,
  cookie: string,
  cgroup: Cgroup | null,
  { stdio = ['inherit', 'inherit', 'inherit'], input, cwd, isDetached = false, onOutput }: LaunchOptions = {},
): StartedCommand {
  const [file = '', ...args] = command
  if (file === '') return notStarted(file, 'ENOENT')
  const ownGroup = isDetached || sharedTerminal() === null
  const outer = env[COOKIE]
  const marked = { ...env, [COOKIE]: outer ? `${outer} ${cookie}` : cookie }
  let child: ChildProcess
  try {
    const spawnChild = () => spawn(file, args, { stdio: withInherited(stdio), cwd, detached: ownGroup, env: marked })
    child = cgroup ? cgroup.runInside(spawnChild) : spawnChild()
  } catch (error) {
    return notStarted(file, (error as NodeJS.ErrnoException).code)
  }
  const { pid } = child
  if (pid === undefined) {
    return {
      tree: null,
      ended: new Promise((resolve) =>
        child.once('error', (error) => resolve(describeSpawnFailure(file, (error as NodeJS.ErrnoException).code))),
      ),
    }
  }
  // The command need not read its input.
  child.stdin?.on('error', () => {}).end(input)
  if (child.stdout) onOutput?.(child.stdout, 1)
  if (child.stderr) onOutput?.(child.stderr, 2)
  const started = canSeeProcesses() ? (readProcess(pid)?.started ?? null) : null
  const tree = new ProcessTree({ pid, started, ownGroup, cookie, cgroup: cgroup?.directory ?? null })
  const ended = new Promise<CommandResult>((resolve) => {
    child.once('exit', async (code, signal) => {
      // Node.js runs no timer while further children keep exiting, so a scan here would hold up the renewals.
      if (tree.hasSiblings) await nextLoopIteration()
      tree.commandEnded()
      resolve(
        signal
          ? {
              kind: 'ended',
              exitCode: signalExitCode(constants.signals[signal]),
              description: `was terminated by ${signal}`,
              code,
              signal,
            }
          : { kind: 'ended', exitCode: code ?? EXIT.software, description: `exited with code ${code}`, code, signal },
      )
    })
  })
  return { tree, ended }
}

const notStarted = (file: string, code: string | undefined): StartedCommand => ({
  tree: null,
  ended: Promise.resolve(describeSpawnFailure(file, code)),
})

/** Maps a spawn error to the shell's exit codes: 127 if the command was not found, otherwise 126. */
function describeSpawnFailure(file: string, code: string | undefined): CommandResult & { kind: 'not-started' } {
  const word = shellWord(file)
  if (code === 'ENOENT' || code === 'ENOTDIR')
    return { kind: 'not-started', exitCode: EXIT.notFound, why: describeNotFound(file) }
  const why =
    code === 'EACCES' ? `${word} is not executable; check its permissions` : `${word} could not be started (${code})`
  return { kind: 'not-started', exitCode: EXIT.notExecutable, why }
}

/**
 * Checks a command that will be started much later.
 * @throws CliError (exit 126 or 127) if it is missing or not executable.
 */
export function assertExecutable(file: string): void {
  // Without PATH, the system searches directories of its own choice.
  if (process.env.PATH === undefined && !file.includes('/')) return
  const problems = file === '' ? [] : candidatePaths(file).map(executionProblem)
  if (problems.includes(null)) return
  const { why, exitCode } = describeSpawnFailure(file, problems.includes('EACCES') ? 'EACCES' : 'ENOENT')
  throw new CliError(why, { exitCode })
}

/** Whether the file at an absolute path is known to be missing or not executable. */
export const cannotExecute = (path: string): boolean => executionProblem(path) !== null

function executionProblem(path: string): string | undefined | null {
  try {
    accessSync(path, fileModes.X_OK)
    return statSync(path).isFile() ? null : 'EACCES'
  } catch (error) {
    const { code, name } = error as NodeJS.ErrnoException
    // The permissions of Node.js and Deno can forbid looking at a program that may be started.
    return code === 'ERR_ACCESS_DENIED' || name === 'NotCapable' ? null : code
  }
}

/**
 * Rejects arguments that are not valid UTF-8. Node.js replaces invalid bytes, which would alter the command's arguments
 * and could map two keys to the same lease.
 */
export function assertUtf8Arguments(argv: readonly string[]): void {
  if (argv.some(mayBeAltered) && invalidEntries('cmdline').length > 0)
    throw usageError(
      'an argument is not valid UTF-8 and cannot be passed on unchanged; rename the file, or use a wrapper script',
    )
}

/** Rejects variables that are not valid UTF-8, because the command would inherit them with other bytes. */
export function assertUtf8Variables(): void {
  if (!Object.values(process.env).some(mayBeAltered)) return
  const names = invalidEntries('environ').map((entry) => entry.split('=', 1)[0] ?? '')
  const name = names.find((each) => mayBeAltered(process.env[each]))
  if (name === undefined) return
  throw usageError(
    `the variable ${shellWord(name)} is not valid UTF-8 and cannot be passed on unchanged; convert its value, ` +
      `or start holdfast with env -u ${shellWord(name)} and set the variable in a wrapper script`,
  )
}

const mayBeAltered = (text = ''): boolean => text.includes('\ufffd')

/** Returns the arguments or variables that were not UTF-8 when the process started. Only Linux shows them. */
function invalidEntries(file: 'cmdline' | 'environ'): string[] {
  try {
    const entries = readFileSync(`/proc/self/${file}`, 'latin1').split('\0')
    return entries.map((entry) => Buffer.from(entry, 'latin1')).flatMap((bytes) => (isUtf8(bytes) ? [] : String(bytes)))
  } catch {
    return []
  }
}

const LIBRARY_EQUIVALENTS = { run: 'leases.run()', cron: 'schedule()', elect: 'leases.elect()' }

/** Stopping a command depends on POSIX signals, process groups and `/bin/sh`. */
export function assertSupportedPlatform(command: keyof typeof LIBRARY_EQUIVALENTS): void {
  if (process.platform !== 'win32') return
  throw usageError(
    `${command} is not supported on Windows, where it cannot stop the command if the lease is lost; ` +
      `use WSL, a Linux container or the library's ${LIBRARY_EQUIVALENTS[command]}`,
  )
}
