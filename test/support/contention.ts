/**
 * Runs many processes that compete for one key on SQLite or Redis. Holds are logged in a separate file, so that the
 * checks do not depend on the store under test.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { systemEnvironment } from '../../src/index.js'
import type { WorkerConfig } from './contention-worker.js'
import { openRaw } from './sqlite/raw.js'

const WORKER = fileURLToPath(new URL('./contention-worker.js', import.meta.url))
const { host } = systemEnvironment()

export type StoreKind = 'sqlite' | 'redis'

export interface Contention {
  /** Default `'sqlite'`. On Redis, the processes alternate between the client libraries. */
  readonly store?: StoreKind
  readonly processes: number
  readonly waiters: number
  readonly seconds: number
  readonly killsPerSecond?: number
  /** Default 2,000. */
  readonly ttlMs?: number
}

export interface ContentionResult {
  readonly holds: number
  readonly kills: number
  /** Holds that began before the previous one ended. */
  readonly overlaps: readonly string[]
  /** The number of holds whose fencing token is not higher than that of the previous hold. */
  readonly fencesOutOfOrder: number
  /** The highest and lowest number of acquisitions by one waiter. */
  readonly most: number
  readonly least: number
  /** Leases that expired although their process was not paused. */
  readonly falseLosses: number
}

interface Hold {
  readonly fence: number
  readonly pid: number
  readonly waiter: number
  readonly entered: number
  readonly exited: number | null
}

export async function contend(contention: Contention): Promise<ContentionResult> {
  const { processes, waiters, seconds, killsPerSecond = 0, ttlMs = 2_000 } = contention
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-contention-'))
  const { store, end } = await openStore(contention, directory)
  const holdLog = openHoldLog(directory)
  const killedAt = new Map<number, number>()
  let falseLosses = 0
  const start = (slot: number) =>
    startWorker(
      { store, holdLog: holdLogPath(directory), slot, waiters, ttlMs, holdMs: 2, holdsForever: false },
      (message) => {
        if (typeof message === 'object' && message !== null && 'falseLoss' in message) falseLosses++
      },
    )
  const workers = Array.from({ length: processes }, (_, slot) => start(slot))
  try {
    await Promise.all(workers.map((worker) => once(worker, 'message')))
    const until = host.now() + seconds * 1000
    for (let round = 0; host.now() < until; round++) {
      await sleep(killsPerSecond > 0 ? 1000 / killsPerSecond : until - host.now())
      const slot = round % processes
      const victim = workers[slot]
      if (killsPerSecond === 0 || host.now() >= until || !victim?.pid) continue
      // Record the time before the kill: a successor may legitimately acquire the key before the exit event.
      killedAt.set(victim.pid, host.now())
      victim.kill('SIGKILL')
      await once(victim, 'exit')
      workers[slot] = start(slot)
    }
    // On a busy machine, some waiters may not have been served yet.
    const served = holdLog.prepare('SELECT DISTINCT waiter FROM holds')
    const latest = until + Math.max(4 * seconds, 30) * 1000
    while (killsPerSecond === 0 && served.all().length !== processes * waiters && host.now() < latest) await sleep(100)
    await Promise.all(workers.map(stopWorker))
    const holds = holdLog
      .prepare('SELECT fence, pid, waiter, entered, exited FROM holds ORDER BY entered')
      .all() as Hold[]
    return { ...checkHolds(holds, killedAt, processes * waiters), kills: killedAt.size, falseLosses }
  } finally {
    for (const worker of workers) worker.kill('SIGKILL')
    holdLog.close()
    await end()
    rmSync(directory, { recursive: true, force: true })
  }
}

/** Checks the logged holds. Exported so that a control test can verify that it detects violations. */
export function checkHolds(holds: readonly Hold[], killedAt: ReadonlyMap<number, number>, waiters: number) {
  const overlaps: string[] = []
  let fencesOutOfOrder = 0
  let last: Hold | undefined
  const served = new Array<number>(waiters).fill(0)
  for (const hold of holds) {
    served[hold.waiter] = (served[hold.waiter] ?? 0) + 1
    if (last) {
      const end = last.exited ?? killedAt.get(last.pid) ?? Number.POSITIVE_INFINITY
      if (hold.entered < end)
        overlaps.push(`fence ${hold.fence} began ${(end - hold.entered).toFixed(3)} ms before ${last.fence} ended`)
      if (hold.fence <= last.fence) fencesOutOfOrder++
    }
    last = hold
  }
  return { holds: holds.length, overlaps, fencesOutOfOrder, most: Math.max(...served), least: Math.min(...served) }
}

/** The total CPU seconds used by the waiting processes, and by as many polling processes over the same period. */
export interface IdleCpu {
  readonly waiting: number
  readonly polling: number
}

/** Measures the CPU cost of waiting for a held key, compared with polling every `everyMs`. */
export async function measureIdleCpu(contention: Contention, everyMs: number): Promise<IdleCpu> {
  const { naivePoller } = await import('./naive-poller.js')
  const { processes, waiters, seconds } = contention
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-quiet-'))
  const { store, end } = await openStore(contention, directory)
  const holdLog = openHoldLog(directory)
  const config = { store, holdLog: holdLogPath(directory), waiters, ttlMs: 10_000, holdMs: 2 }
  const workers: ChildProcess[] = []
  const pollers: ChildProcess[] = []
  try {
    const holder = startWorker({ ...config, slot: 0, holdsForever: true })
    workers.push(holder)
    while ((await once(holder, 'message'))[0] !== 'holding');
    for (let slot = 1; slot < processes; slot++) workers.push(startWorker({ ...config, slot, holdsForever: false }))
    await Promise.all(workers.slice(1).map((worker) => once(worker, 'message')))
    for (let i = 0; i < processes; i++) pollers.push(await naivePoller({ store, everyMs }))
    await sleep(2000)
    const before = { waiting: await cpuOf(workers), polling: await cpuOf(pollers) }
    await sleep(seconds * 1000)
    return { waiting: (await cpuOf(workers)) - before.waiting, polling: (await cpuOf(pollers)) - before.polling }
  } finally {
    for (const worker of [...workers, ...pollers]) worker.kill('SIGKILL')
    holdLog.close()
    await end()
    rmSync(directory, { recursive: true, force: true })
  }
}

const holdLogPath = (directory: string) => join(directory, 'holds.db')

async function openStore({ store = 'sqlite' }: Contention, directory: string) {
  if (store === 'sqlite') return { store: join(directory, 'leases.db'), end: async () => {} }
  const { redisServer } = await import('./servers/redis.js')
  const server = await redisServer()
  return { store: server.url(), end: () => server.end() }
}

function openHoldLog(directory: string) {
  const holdLog = openRaw(holdLogPath(directory))
  holdLog.exec('PRAGMA journal_mode = WAL')
  holdLog.exec('CREATE TABLE holds (fence INTEGER PRIMARY KEY, pid INTEGER, waiter INTEGER, entered REAL, exited REAL)')
  return holdLog
}

function startWorker(config: WorkerConfig, onMessage: (message: unknown) => void = () => {}): ChildProcess {
  const worker = fork(WORKER, [JSON.stringify(config)])
  worker.on('message', onMessage)
  return worker
}

async function stopWorker(worker: ChildProcess): Promise<void> {
  if (worker.exitCode !== null || worker.signalCode !== null) return
  worker.send('stop')
  await once(worker, 'exit')
}

async function cpuOf(workers: readonly ChildProcess[]): Promise<number> {
  const usages = workers.map(async (worker) => {
    worker.send('cpu')
    for (;;) {
      const [message] = (await once(worker, 'message')) as [{ cpu?: NodeJS.CpuUsage }]
      if (message.cpu) return (message.cpu.user + message.cpu.system) / 1e6
    }
  })
  return (await Promise.all(usages)).reduce((sum, seconds) => sum + seconds, 0)
}
