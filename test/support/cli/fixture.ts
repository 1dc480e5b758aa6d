/** Runs the built CLI as real processes in a temporary directory. */
import { type ChildProcess, type SpawnOptions, spawn, spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, readFileSync, realpathSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, afterEach, beforeEach, type TestOptions, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { controllingTerminal } from '../../../src/cli/process/terminal.js'
import { LINUX_ONLY } from '../host/platform.js'
import { openRaw } from '../sqlite/raw.js'

export const MAIN = fileURLToPath(new URL('../../../bundle/cli/main.js', import.meta.url))
export const CODE_CACHE = `--require=${join(MAIN, '../../../../test/support/cli/code-cache.cjs')}`

/** Limits the wait for expected output, so that one test cannot hang the suite. */
const OUTPUT_TIMEOUT_MS = 60_000

/** holdfast forwards signals differently on a terminal, so it must not inherit the one that runs the tests. */
const detached = controllingTerminal() !== null

/** These refuse the default file, so the fixture names it for them. Other commands find the same file by themselves. */
const NEEDS_STORE = /(?:^|[\s'])(?:cron|elect|--once-per|--slot)(?:[\s'=]|$)/

export interface Result {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
  readonly stdout: string
  readonly stderr: string
  readonly ms: number
}

export interface Running {
  readonly process: ChildProcess
  readonly pid: number
  stdout(): string
  stderr(): string
  /** Resolves when the process has exited and all processes sharing its stdout or stderr have closed them. */
  readonly ended: Promise<Result>
  /** Resolves when the process itself exits. */
  readonly exited: Promise<number | null>
  /** Waits until stdout or stderr matches, a minute at most. */
  waitForOutput(pattern: RegExp): Promise<RegExpExecArray>
}

export interface Options {
  readonly env?: NodeJS.ProcessEnv
  readonly input?: string
  readonly cwd?: string
  /** Keeps stdin open. */
  readonly stdin?: 'open'
}

export class CliFixture {
  /** As a process sees its working directory. On macOS, the temporary directory is behind a symbolic link. */
  readonly directory = realpathSync(mkdtempSync(join(tmpdir(), 'holdfast-cli-')))
  readonly db = join(this.directory, 'holdfast/leases.db')
  readonly #pids = new Set<number>()

  env(more: NodeJS.ProcessEnv = {}): NodeJS.ProcessEnv {
    const { PATH } = process.env
    return { PATH, HOME: this.directory, XDG_STATE_HOME: this.directory, HOLDFAST_TTL_WARNINGS: '0', ...more }
  }

  /** Names the default file as the store, unless `more` mentions `HOLDFAST_STORE`, even as `undefined`. */
  withStore(more: NodeJS.ProcessEnv = {}): NodeJS.ProcessEnv {
    const env = this.env(more)
    const state = env.XDG_STATE_HOME || `${env.HOME}/.local/state`
    return 'HOLDFAST_STORE' in env ? more : { HOLDFAST_STORE: `sqlite:${state}/holdfast/leases.db`, ...more }
  }

  start(args: readonly string[], options: Options = {}): Running {
    return this.spawn(process.execPath, [CODE_CACHE, MAIN, ...args], options)
  }

  run(args: readonly string[], options: Options = {}): Promise<Result> {
    return this.start(args, options).ended
  }

  /** Like `run`, but subject to file permissions even if the tests run as root. */
  runUnprivileged(args: readonly string[], options: Options = {}): Promise<Result> {
    if (process.getuid?.() !== 0) return this.run(args, options)
    const drop = '-dac_override,-dac_read_search'
    return this.spawn(
      'setpriv',
      [`--inh-caps=${drop}`, `--bounding-set=${drop}`, process.execPath, MAIN, ...args],
      options,
    ).ended
  }

  spawn(file: string, args: readonly string[], options: Options = {}, more: SpawnOptions = {}): Running {
    const began = performance.now()
    const { cwd = this.directory } = options
    const env = NEEDS_STORE.test(args.join(' ')) ? this.withStore(options.env) : options.env
    const child = spawn(file, args, { cwd, env: this.env(env), detached, stdio: ['pipe', 'pipe', 'pipe'], ...more })
    this.track(child.pid ?? 0)
    let stdout = ''
    let stderr = ''
    const waiting = new Set<() => void>()
    const notifyWaiters = () => {
      for (const each of waiting) each()
    }
    child.stdout?.setEncoding('utf8').on('data', (text: string) => {
      stdout += text
      for (const [, pid] of text.matchAll(/^pid (\d+)$/gm)) this.track(Number(pid))
      notifyWaiters()
    })
    child.stderr?.setEncoding('utf8').on('data', (text: string) => {
      stderr += text
      notifyWaiters()
    })
    child.stdin?.on('error', () => {})
    if (options.stdin !== 'open') child.stdin?.end(options.input ?? '')
    const ended = new Promise<Result>((resolve, reject) => {
      child.on('error', reject)
      child.on('close', (code, signal) => resolve({ code, signal, stdout, stderr, ms: performance.now() - began }))
    })
    const exited = new Promise<number | null>((resolve) => child.once('exit', resolve))
    const waitForOutput = (pattern: RegExp) =>
      new Promise<RegExpExecArray>((resolve, reject) => {
        const check = () => {
          const match = pattern.exec(stdout) ?? pattern.exec(stderr)
          if (!match) return
          waiting.delete(check)
          clearTimeout(limit)
          resolve(match)
        }
        const fail = (what: string) => {
          check()
          clearTimeout(limit)
          if (waiting.delete(check)) reject(new Error(`${what} ${pattern}\nstdout: ${stdout}\nstderr: ${stderr}`))
        }
        const limit = setTimeout(fail, OUTPUT_TIMEOUT_MS, `${OUTPUT_TIMEOUT_MS} ms without`)
        waiting.add(check)
        check()
        void ended.then(() => fail('ended without'))
      })
    return {
      process: child,
      pid: child.pid ?? 0,
      stdout: () => stdout,
      stderr: () => stderr,
      ended,
      exited,
      waitForOutput,
    }
  }

  /** Registers a process for `end()` to kill. */
  track(pid: number): void {
    if (pid > 0) this.#pids.add(pid)
  }

  sql(statement: string, path = this.db): void {
    const database = openRaw(path)
    database.exec(statement)
    database.close()
  }

  /** Locks the lease file against all writes, including renewals. Returns a function that unlocks it. */
  lockFile(): () => void {
    const database = openRaw(this.db)
    database.exec('BEGIN IMMEDIATE')
    return () => {
      database.exec('ROLLBACK')
      database.close()
    }
  }

  get pids(): ReadonlySet<number> {
    return new Set(this.#pids)
  }

  end(): void {
    this.kill()
    rmSync(this.directory, { recursive: true, force: true })
  }

  /** Kills all registered processes except `spared`. */
  kill(spared: ReadonlySet<number> = new Set()): void {
    for (const pid of this.#pids) {
      if (spared.has(pid) || !isOurs(pid, this.directory)) continue
      tryKill(pid)
    }
  }
}

/** Enough for exec on a busy machine. */
const EXEC_MS = 2_000
const NEVER_SET = new Int32Array(new SharedArrayBuffer(4))

/** Guards against PID reuse: only processes whose HOME is the fixture's directory belong to it. */
function isOurs(pid: number, directory: string): boolean {
  if (process.platform !== 'linux') return ps(pid, '-wwE', '-o', 'command=').includes(`HOME=${directory}`)
  try {
    // The environment is empty during exec. It stays so in a process that was started without one.
    for (const until = performance.now() + EXEC_MS; ; Atomics.wait(NEVER_SET, 0, 0, 1)) {
      const environment = readFileSync(`/proc/${pid}/environ`, 'latin1')
      if (environment !== '' || !alive(pid) || performance.now() > until)
        return environment.includes(`HOME=${directory}`)
    }
  } catch {
    return false
  }
}

/** Creates a fixture that is cleaned up after the file's tests. */
export function cliFixture(): CliFixture {
  const made = new CliFixture()
  after(() => made.end())
  let earlier: ReadonlySet<number> = new Set()
  beforeEach(() => {
    earlier = made.pids
  })
  // Processes left by a failed test would delay the file's exit, and the failure report, for minutes.
  afterEach((t) => {
    if ('passed' in t && !t.passed) made.kill(earlier)
  })
  return made
}

/** Defines a test with its own directory and lease file, so that it can run concurrently with others. */
export function isolatedTest(name: string, body: (cli: CliFixture) => Promise<void>, options: TestOptions = {}): void {
  void test(name, options, async (t) => {
    const cli = new CliFixture()
    t.after(() => cli.end())
    await body(cli)
  })
}

export const isolatedLinuxTest = (name: string, body: (cli: CliFixture) => Promise<void>): void =>
  isolatedTest(name, body, LINUX_ONLY)

/** Reads a process on systems without `/proc`. Returns '' if it does not exist. */
const ps = (pid: number, ...options: string[]): string =>
  spawnSync('ps', [...options, '-p', String(pid)], { encoding: 'utf8' }).stdout.trim()

export function alive(pid: number): boolean {
  if (process.platform !== 'linux') return /^[^Z]/.test(ps(pid, '-o', 'stat='))
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'latin1')
    return !/^[ZX]/.test(stat.slice(stat.lastIndexOf(')') + 2))
  } catch {
    return false
  }
}

/** Sends SIGKILL. Returns false if the process had already exited. */
export function tryKill(pid: number): boolean {
  try {
    return process.kill(pid, 'SIGKILL')
  } catch {
    return false
  }
}

export const pidsIn = (text: string): number[] => [...text.matchAll(/^pid (\d+)$/gm)].map(([, pid]) => Number(pid))

/** Enough for a few processes to start on a busy machine. */
export const START_MS = 20_000

export async function eventually(what: string, check: () => boolean, withinMs = START_MS, everyMs = 10): Promise<void> {
  const until = performance.now() + withinMs
  for (;;) {
    const result: unknown = check()
    // A promise is truthy, so the wait would end at once.
    if (result instanceof Promise) throw new TypeError(`use until() to wait until ${what}, because the check is async`)
    if (result) return
    if (performance.now() > until) throw new Error(`timed out after ${withinMs} ms waiting until ${what}`)
    await delay(everyMs)
  }
}

/** Returns the last timestamp that a `ticker` wrote, in Unix milliseconds. */
export const lastTick = (file: string): number =>
  existsSync(file) ? Number(readFileSync(file, 'utf8').trim().split('\n').at(-1)) : Number.NaN

/** Returns a shell script that ignores TERM and appends the time to a file about every 30 ms. */
export const ticker = (file: string): string =>
  `trap '' TERM; echo pid $$; while :; do echo $(($(date +%s%N) / 1000000)) >> ${file}; sleep 0.03; done`

/** A shell script with four processes: itself, a child, a child in a new session, and an orphan in a new session. */
export const PROCESS_TREE = [
  'echo pid $$',
  'sleep 300 & echo pid $!',
  "setsid sh -c 'echo pid $$; exec sleep 300' &",
  "(setsid sh -c 'echo pid $$; exec sleep 300' &)",
  'wait',
].join('\n')

/** Matches a single CLI message without a stack trace. */
export const ONE_LINE = /^holdfast: [^\n]+\n$/
