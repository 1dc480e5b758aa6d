/**
 * Launches servers that do not outlive the test process. An exit handler kills them and, if `setpriv` is available, so
 * does the kernel when the test process is killed.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:net'

const running = new Set<ChildProcess>()
process.on('exit', () => {
  for (const child of running) child.kill('SIGKILL')
})

let hasSetpriv: boolean | undefined

export interface Launched {
  readonly pid: number
  /** Returns the end of the server's output, for failure messages. */
  log(): string
  readonly exited: boolean
  /** Sends the signal and waits for the server to exit. */
  signal(signal: 'SIGKILL' | 'SIGTERM' | 'SIGINT' | 'SIGQUIT'): Promise<void>
  pause(): void
  resume(): void
}

export async function launch(command: string, args: readonly string[], env: Record<string, string>): Promise<Launched> {
  hasSetpriv ??= spawnSync('setpriv', ['--pdeathsig', 'KILL', 'true']).status === 0
  const argv = hasSetpriv ? ['setpriv', '--pdeathsig', 'KILL', command, ...args] : [command, ...args]
  const child = spawn(argv[0] ?? command, argv.slice(1), {
    stdio: ['ignore', 'pipe', 'pipe'],
    env: { ...process.env, ...env },
  })
  let log = ''
  const keep = (text: string) => {
    log = (log + text).slice(-4000)
  }
  child.stdout.setEncoding('utf8').on('data', keep)
  child.stderr.setEncoding('utf8').on('data', keep)
  await once(child, 'spawn')
  running.add(child)
  const gone = new Promise<void>((resolve) => {
    child.once('exit', () => {
      running.delete(child)
      resolve()
    })
  })
  const exited = () => child.exitCode !== null || child.signalCode !== null
  return {
    pid: child.pid ?? 0,
    log: () => log,
    get exited() {
      return exited()
    },
    async signal(signal) {
      if (exited()) return
      child.kill(signal)
      // A stopped process handles SIGTERM only after it is resumed.
      child.kill('SIGCONT')
      await gone
    },
    pause: () => void child.kill('SIGSTOP'),
    resume: () => void child.kill('SIGCONT'),
  }
}

/** Below the ephemeral port range, so that an outgoing connection cannot take the port of a restarting server. */
const PORTS = { first: 10_000, end: 30_000 }
/** This process never returns the same port twice. */
const allocated = new Set<number>()

/** Returns an unused port. Another process may take it first, so the caller must retry if the launch fails. */
export async function freePort(): Promise<number> {
  for (;;) {
    const port = randomInt(PORTS.first, PORTS.end)
    if (allocated.has(port)) continue
    allocated.add(port)
    const server = createServer().listen(port)
    const isFree = await once(server, 'listening').then(
      () => true,
      () => false,
    )
    if (!isFree) continue
    server.close()
    await once(server, 'close')
    return port
  }
}
