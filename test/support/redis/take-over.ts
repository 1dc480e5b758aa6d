/** Measures how quickly a waiter in another process acquires a key after its holder is killed. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { systemEnvironment } from '../../../src/index.js'
import { firstOutput } from '../child.js'
import { redisServer } from '../servers/redis.js'

const CLI = fileURLToPath(new URL('../../../bundle/cli/main.js', import.meta.url))
const WORKER = fileURLToPath(new URL('./take-over-worker.js', import.meta.url))
const LEASE = 'holdfast:lease:default:key'
const { host } = systemEnvironment()

/** Whether the holder uses the library or `holdfast run`. */
export type HolderKind = 'library' | 'run'

export interface TakeOver {
  /** The time from the kill to the next acquisition. */
  readonly afterKillMs: number
  /** The lease's remaining TTL on the server after the kill. */
  readonly leftMs: number
  /** The time from expiry to the next acquisition. */
  readonly afterEndMs: number
}

export async function takeOvers(kind: HolderKind, kills: number, ttlMs: number): Promise<TakeOver[]> {
  const server = await redisServer()
  try {
    const found: TakeOver[] = []
    // Wait out the restart grace period before measuring.
    await end(await startWorker(server.port, ttlMs))
    await server.send('DEL', LEASE)
    for (let i = 0; i < kills; i++) found.push(await takeOver(kind, server, ttlMs, (i * ttlMs) / 3 / kills))
    return found
  } finally {
    await server.end()
  }
}

type Server = Awaited<ReturnType<typeof redisServer>>

async function takeOver(kind: HolderKind, server: Server, ttlMs: number, waitMs: number): Promise<TakeOver> {
  const holder = kind === 'run' ? await startRun(server.port, ttlMs) : await startWorker(server.port, ttlMs)
  const waiter = worker(server.port, ttlMs)
  const connection = await server.connection()
  const held = waitForEvent(waiter, 'held')
  held.catch(() => {})
  try {
    await waitForEvent(waiter, 'started')
    // Kill at a different point of the renewal interval each time.
    await sleep(150 + waitMs)
    const killedAt = host.now()
    holder.kill('SIGKILL')
    await once(holder, 'exit')
    const queriedAt = host.now()
    const leftMs = Number(await connection.send('PTTL', LEASE))
    const { at } = await held
    return { afterKillMs: at - killedAt, leftMs, afterEndMs: at - (queriedAt + leftMs) }
  } finally {
    connection.close()
    for (const child of [holder, waiter]) await end(child)
    // The next holder need not wait for this waiter's lease.
    await server.send('DEL', LEASE)
  }
}

async function end(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return
  child.kill('SIGKILL')
  await once(child, 'exit')
}

const worker = (port: number, ttlMs: number): ChildProcess =>
  spawn(process.execPath, [WORKER, `${port}`, `${ttlMs}`], { stdio: ['pipe', 'pipe', 'inherit'] })

async function startWorker(port: number, ttlMs: number): Promise<ChildProcess> {
  const child = worker(port, ttlMs)
  await waitForEvent(child, 'held')
  return child
}

async function startRun(port: number, ttlMs: number): Promise<ChildProcess> {
  const store = `redis://127.0.0.1:${port}?max-ttl=${ttlMs}ms`
  const args = ['run', '--store', store, '--ttl', `${ttlMs}ms`, 'key', '--', 'sh', '-c', 'echo up; exec sleep 600']
  const child = spawn(process.execPath, [CLI, ...args], { stdio: ['ignore', 'pipe', 'ignore'] })
  await firstOutput(child)
  return child
}

interface WorkerEvent {
  readonly event: string
  /** The time on the host's monotonic clock. */
  readonly at: number
}

function waitForEvent(child: ChildProcess, event: string): Promise<WorkerEvent> {
  return new Promise((resolve, reject) => {
    if (child.stdout)
      createInterface({ input: child.stdout }).on('line', (line) => {
        const message = JSON.parse(line) as WorkerEvent
        if (message.event === event) resolve(message)
      })
    child.once('exit', () => reject(new Error(`the worker ended without ${event}`)))
  })
}
