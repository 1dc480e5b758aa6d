/**
 * Launches processes that do not outlive this one. An exit handler kills them and, if `setpriv` is available, so does
 * the kernel when this process is killed.
 */
import { type ChildProcess, execFile, type SpawnOptions, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { chownSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { delay, now } from '../time.js'

const STARTED_WITHIN_MS = 90_000

type StopSignal = 'SIGKILL' | 'SIGTERM' | 'SIGINT' | 'SIGQUIT'
export type Command = [program: string, args: string[]]

const running = new Map<ChildProcess, StopSignal>()
const tools = new Set<Promise<unknown>>()
const temporaryPaths = new Set<string>()
let isShuttingDown = false
let hasSetpriv: boolean | undefined

process.on('exit', () => {
  for (const [child, signal] of running) child.kill(signal)
})

function assertRunning(): void {
  if (isShuttingDown) throw new Error('this process is shutting down')
}

/** Spawns a child that ends with this process. */
export function spawnOwned([program, args]: Command, options: SpawnOptions, stopSignal: StopSignal = 'SIGKILL') {
  assertRunning()
  hasSetpriv ??= spawnSync('setpriv', ['--pdeathsig', 'KILL', 'true']).status === 0
  const child = hasSetpriv
    ? spawn('setpriv', ['--pdeathsig', 'KILL', program, ...args], options)
    : spawn(program, args, options)
  if (child.pid !== undefined) running.set(child, stopSignal)
  return child.once('exit', () => running.delete(child))
}

/** Sends the signal and waits for the child to exit. */
export async function stopChild(child: ChildProcess, signal: StopSignal): Promise<void> {
  if (!running.has(child)) return
  child.kill(signal)
  // A stopped process handles signals only after it is resumed.
  child.kill('SIGCONT')
  await new Promise((resolve) => child.once('exit', resolve))
}

export interface Launched {
  readonly pid: number
  /** Returns the end of the server's output, for failure messages. */
  log(): string
  readonly exited: boolean
  /** Sends the signal and waits for the server to exit. */
  signal(signal: StopSignal): Promise<void>
  pause(): void
  resume(): void
}

export async function launch(
  program: string,
  args: readonly string[],
  env: Readonly<Record<string, string>> = {},
  stopSignal: StopSignal = 'SIGKILL',
): Promise<Launched> {
  const options: SpawnOptions = { stdio: ['ignore', 'pipe', 'pipe'], env: { ...serverEnvironment(), ...env } }
  const child = spawnOwned([program, [...args]], options, stopSignal)
  if (JSON.stringify([args, env]).includes('libfaketime')) child.once('exit', () => removeFaketimeMemory(child))
  let log = ''
  for (const stream of [child.stdout, child.stderr])
    stream?.setEncoding('utf8').on('data', (text: string) => {
      log = (log + text).slice(-4000)
    })
  await once(child, 'spawn')
  return {
    pid: child.pid ?? 0,
    log: () => log,
    get exited() {
      return !running.has(child)
    },
    signal: (signal) => stopChild(child, signal),
    pause: () => void child.kill('SIGSTOP'),
    resume: () => void child.kill('SIGCONT'),
  }
}

/** A server that can be started several times. The methods apply to its latest process. */
export class Server {
  protected launched: Launched | undefined

  /** The end of the server's output. */
  get log(): string {
    return this.launched?.log() ?? ''
  }

  /** The process ID, or 0 if the server is not running. */
  get pid(): number {
    return this.launched && !this.launched.exited ? this.launched.pid : 0
  }

  get exited(): boolean {
    return this.launched?.exited ?? true
  }

  /** Sends `SIGKILL` and waits for the server to exit. */
  async kill(): Promise<void> {
    await this.launched?.signal('SIGKILL')
  }

  /** Sends `SIGTERM`, for a clean shutdown. */
  async stop(): Promise<void> {
    await this.launched?.signal('SIGTERM')
  }

  /** Sends `SIGSTOP`. The kernel still accepts connections, but the server does not reply. */
  pause(): void {
    this.launched?.pause()
  }

  resume(): void {
    this.launched?.resume()
  }
}

/** libfaketime removes its shared memory only on a normal exit. */
function removeFaketimeMemory({ pid }: ChildProcess): void {
  try {
    for (const name of ['faketime_shm', 'sem.faketime_sem']) remove(`/dev/shm/${name}_${pid}`)
  } catch {
    // It belongs to another user's earlier process with the same ID.
  }
}

/** Omits the variables that could point a server or its tools at the user's own databases. */
const serverEnvironment = (): NodeJS.ProcessEnv =>
  Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(?:PG|MYSQL_|ETCD)/.test(name)))

/** Waits until `probe` resolves. Fails with the server's output if it exits first. */
export async function waitUntilReady(name: string, server: Launched, probe: () => Promise<unknown>): Promise<void> {
  for (const startedAt = now(); ; await delay(Math.min(5 + (now() - startedAt) / 10, 200))) {
    const [result] = await Promise.allSettled([probe()])
    if (server.exited) throw new Error(`${name} ended: ${server.log()}`)
    if (result.status === 'fulfilled') return
    if (now() - startedAt < STARTED_WITHIN_MS) continue
    await server.signal('SIGKILL')
    throw new Error(`${name} did not start within ${STARTED_WITHIN_MS} ms: ${result.reason}\n${server.log()}`)
  }
}

/** Runs a tool to completion and returns its output. */
export async function runTool(program: string, args: readonly string[]): Promise<string> {
  assertRunning()
  const tool = promisify(execFile)(program, args, { cwd: '/', env: serverEnvironment() })
  tools.add(tool)
  return (await tool.finally(() => tools.delete(tool))).stdout
}

let account: { readonly uid: number; readonly gid: number } | undefined

/** Returns the account that database servers use instead of root, or `undefined` if this process is not root. */
function serverAccount() {
  if (account || process.getuid?.() !== 0) return account
  const id = (flag: string) => Number(spawnSync('id', [flag, 'nobody'], { encoding: 'utf8' }).stdout) || 65_534
  account = { uid: id('-u'), gid: id('-g') }
  return account
}

/** Wraps a command to drop root privileges. Changing user clears the parent-death signal, so it is set again. */
export function unprivileged(program: string, args: readonly string[]): Command {
  const user = serverAccount()
  if (!user) return [program, [...args]]
  const ids = ['--reuid', `${user.uid}`, '--regid', `${user.gid}`, '--clear-groups']
  return ['setpriv', [...ids, '--pdeathsig', 'KILL', program, ...args]]
}

/** Gives a file to the user of `unprivileged` commands, and returns its path. */
export function chownToServer(path: string): string {
  const user = serverAccount()
  if (user) chownSync(path, user.uid, user.gid)
  return path
}

export function temporaryDirectory(name: string): string {
  assertRunning()
  const path = mkdtempSync(join(tmpdir(), `holdfast-${name}-`))
  temporaryPaths.add(path)
  return path
}

export function remove(path: string): void {
  rmSync(path, { recursive: true, force: true, maxRetries: 10 })
  temporaryPaths.delete(path)
}

/** Like `remove`, but does not block the event loop, on which the proxies of other servers may be running. */
export async function removeDataDirectory(path: string): Promise<void> {
  // `fs.rm` would fill the thread pool. If the tool fails, `remove` finishes the work or reports the error.
  await runTool('rm', ['-rf', '--', resolve(path)]).catch(() => {})
  remove(path)
}

/** Ends every launched process and removes every temporary directory. Nothing can be launched afterwards. */
export async function shutDown(): Promise<void> {
  isShuttingDown = true
  // Tools are left to finish, because killing one would orphan its children.
  await Promise.allSettled([...tools, ...[...running].map(([child, signal]) => stopChild(child, signal))])
  for (const path of temporaryPaths) remove(path)
}
