/** Measures when the machine kept the round's processes from running, to tell that from a fault of the product. */
import { readdirSync, readFileSync } from 'node:fs'
import type { Span } from '../../torture/history.js'
import { now } from '../../torture/time.js'

const TICK_MS = 20
const MIN_STALL_MS = 10
const SAMPLE_MS = 250
const SAMPLES_PER_SCAN = 4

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

/** Something that took too long, with the period in which a stall could have caused that. */
export interface Delay extends Span {
  /** By how much it exceeded what a healthy store may need. Default: half of the span, because a wait allows double. */
  readonly delayMs?: number
  /** The length of the part of the span in which the delay arose. Default: all of it. */
  readonly withinMs?: number
}

/** A healthy call may need three quarters of its timeout for round trips and queues. */
export const missedTimeout = (ms: number): { delayMs: number; withinMs: number } => ({ delayMs: ms / 4, withinMs: ms })

/** Counts a moment once, however many processes were stalled in it. The stalls are sorted by their start. */
function stalledMs(stalls: readonly Span[], span: Span): number {
  let [sumMs, at] = [0, span.from]
  for (const { from, until } of stalls) {
    sumMs += Math.max(Math.min(until, span.until) - Math.max(from, at), 0)
    at = Math.max(at, until)
  }
  return sumMs
}

/** Returns whether the machine stalled for at least as long as the delay. */
export function explains(stalls: readonly Stall[], delay: Delay): boolean {
  const { delayMs = (delay.until - delay.from) / 2, withinMs = Infinity } = delay
  const near = stalls.filter(({ from, until }) => from < delay.until && until > delay.from)
  near.sort((a, b) => a.from - b.from)
  return [...new Set(near.map(({ worker }) => worker))].some((worker) => {
    const onPath = near.filter((each) => each.worker === undefined || each.worker === worker)
    return onPath
      .map(({ from }) => Math.max(from, delay.from))
      .some((from) => stalledMs(onPath, { from, until: Math.min(from + withinMs, delay.until) }) >= delayMs)
  })
}
