/** Measures when the machine kept the round's processes from running, to tell that from a fault of the product. */
import { readdirSync, readFileSync } from 'node:fs'
import type { Span } from '../../../src/torture/history.js'
import { now } from '../../../src/torture/time.js'

const TICK_MS = 20
const MIN_STALL_MS = 10
const SAMPLE_MS = 250
const SAMPLES_PER_SCAN = 4
/** A call passes through at least three processes, and needs some of its timeout for the round trips. */
const STALLED_SHARE = 1 / 4

function cpuMs(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1_000
}

/** Reports each late timer until the result is called. A worker's own CPU time is the product's, and is no stall. */
export function watchStalls(report: (stall: Span) => void, isWorker: boolean): () => void {
  let [tickAt, usedMs] = [now(), cpuMs()]
  const timer = setInterval(() => {
    const [until, used] = [now(), cpuMs()]
    const from = tickAt + Math.max(TICK_MS, isWorker ? used - usedMs : 0)
    if (until - from >= MIN_STALL_MS) report({ from, until })
    ;[tickAt, usedMs] = [until, used]
  }, TICK_MS).unref()
  return () => clearInterval(timer)
}

/** A process can end at any time. */
function orElse<T>(fallback: T, read: () => T): T {
  try {
    return read()
  } catch {
    return fallback
  }
}

const readProc = (path: string): string[] => orElse([], () => readFileSync(path, 'latin1').split(' '))

/** Returns the directories in `/proc` of the threads of all descendants. */
function threadsBelow(pid: string): string[] {
  const children = readProc(`/proc/${pid}/task/${pid}/children`).filter(Boolean)
  return children.flatMap((child) => [
    ...orElse([], () => readdirSync(`/proc/${child}/task`)).map((id) => `/proc/${child}/task/${id}`),
    ...threadsBelow(child),
  ])
}

/**
 * Servers and heartbeat threads have no timer of ours, but Linux counts how long each thread has waited for a core. The
 * worst thread may serve no call, so only half of its wait counts.
 */
export function watchRunQueues(report: (stall: Span) => void): () => void {
  let [threads, waitedMs, samples] = [[] as string[], new Map<string, number>(), 0]
  const timer = setInterval(() => {
    if (samples++ % SAMPLES_PER_SCAN === 0) threads = threadsBelow(`${process.pid}`)
    const previous = waitedMs
    waitedMs = new Map(threads.map((thread) => [thread, Number(readProc(`${thread}/schedstat`)[1] ?? 0) / 1e6]))
    const worstMs = Math.max(0, ...[...waitedMs].map(([thread, ms]) => ms - (previous.get(thread) ?? ms)))
    if (worstMs / 2 >= MIN_STALL_MS) report({ from: now() - worstMs, until: now() - worstMs / 2 })
  }, SAMPLE_MS).unref()
  return () => clearInterval(timer)
}

export interface Stall extends Span {
  /** `undefined` for the coordinator and the servers, which every call depends on. */
  readonly worker?: number
}

/** Returns whether the stalls took a large part of any period of `timeoutMs` that overlaps the span. */
export function wasStalled(stalls: readonly Stall[], span: Span, timeoutMs: number): boolean {
  const near = stalls.filter(({ from, until }) => from < span.until && until > span.from)
  return near.some(({ from, worker }) => {
    const onPath = near.filter((each) => each.from >= from && (each.worker === undefined || each.worker === worker))
    const lostMs = onPath.map((each) => Math.max(Math.min(each.until, from + timeoutMs) - each.from, 0))
    return lostMs.reduce((sum, ms) => sum + ms, 0) >= STALLED_SHARE * timeoutMs
  })
}
