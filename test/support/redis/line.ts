/**
 * Many processes with many waiters in the line for one key of a Redis server, left alone or killed, paused and cancelled at random; and
 * what must be true of their turns.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { commandCounts, executed } from '../../../bench/support/redis-counters.js'
import { systemEnvironment } from '../../../src/index.js'
import { type RedisServer, redisServer } from '../servers/redis.js'
import type { LineMoment, LineOrder } from './line-worker.js'

const WORKER = fileURLToPath(new URL('./line-worker.js', import.meta.url))
const { host } = systemEnvironment()

export interface LineOptions extends Partial<Omit<LineOrder, 'port' | 'slot'>> {
  readonly processes: number
  readonly waiters: number
  readonly seconds: number
  /** Kills, and pauses beyond the end of a place, in a random order; each second so many. Default 0. */
  readonly blowsPerSecond?: number
}

export interface LineReport {
  readonly turns: number
  readonly kills: number
  readonly pauses: number
  readonly aborts: number
  readonly errors: readonly string[]
  /** Two held at once, by their own deadlines. */
  readonly overlaps: readonly string[]
  readonly fencesOutOfOrder: readonly string[]
  /** Served before somebody whose place was taken when it had not even asked. */
  readonly outOfOrder: readonly string[]
  /** Turns of the waiter with the most, and of the one with the fewest. */
  readonly most: number
  readonly fewest: number
  readonly commandsPerTurn: number
  /** Longest time in which nobody held: after a holder that let go, and after one that was killed or paused. */
  readonly longestStallMs: number
  readonly longestAfterDeathMs: number
  /** Keys of the server at the end, when every TTL has passed. */
  readonly left: readonly string[]
}

interface Turn {
  readonly waiter: string
  readonly fence: bigint
  readonly sentAt: number
  readonly answeredAt: number
  readonly heldAt: number
  /** When it let go, or else stopped believing. */
  endedAt: number
  letGo: boolean
}

export async function lineOf({
  processes,
  waiters,
  seconds,
  blowsPerSecond = 0,
  ...order
}: LineOptions): Promise<LineReport> {
  const server = await redisServer()
  const record = new Record()
  const full = { ttlMs: 2_000, holdMs: 5, thinkMs: 20, abortShare: 0, ...order, port: server.port, waiters }
  const start = (slot: number) => record.follow({ ...full, slot })
  const workers = Array.from({ length: processes }, (_, slot) => start(slot))
  let [kills, pauses] = [0, 0]
  try {
    await Promise.all(workers.map((worker) => once(worker, 'message')))
    // Libraries are loaded, connections opened, and everybody has asked.
    await sleep(1_000)
    const from = host.now()
    const before = await commandCounts(server)
    const until = from + seconds * 1_000
    while (host.now() < until) {
      await sleep(blowsPerSecond > 0 ? (1_000 / blowsPerSecond) * (0.5 + Math.random()) : until - host.now())
      if (blowsPerSecond === 0) continue
      // The first one is left alone: where everybody is paused nobody is kept waiting.
      const slot = 1 + Math.floor(Math.random() * (processes - 1))
      const victim = workers[slot] as ChildProcess
      if (Math.random() < 0.5) {
        kills++
        record.blows.push(host.now())
        victim.kill('SIGKILL')
        workers[slot] = start(slot)
      } else {
        pauses++
        record.blows.push(host.now())
        victim.kill('SIGSTOP')
        // Some are back before their place has ended, some long after.
        setTimeout(() => victim.kill('SIGCONT'), Math.random() * 3 * full.ttlMs)
      }
    }
    const to = host.now()
    const { sent } = executed(before, await commandCounts(server), ['evalsha', 'eval', 'subscribe', 'unsubscribe'])
    await Promise.all(workers.map(stop))
    return {
      kills,
      pauses,
      ...record.judge(from, to, sent, processes * waiters, full.ttlMs),
      left: await leftOn(server, full.ttlMs),
    }
  } finally {
    for (const worker of workers) worker.kill('SIGKILL')
    await server.end()
  }
}

async function stop(worker: ChildProcess): Promise<void> {
  worker.kill('SIGCONT')
  if (worker.exitCode !== null || worker.signalCode !== null) return
  worker.send('stop')
  await once(worker, 'exit')
}

async function leftOn(server: RedisServer, ttlMs: number): Promise<string[]> {
  const expiredAt = host.now() + ttlMs + 500
  for (; ; await sleep(50)) {
    const isLast = host.now() > expiredAt
    const keys = (await server.send('KEYS', '*')) as string[]
    const left = keys.filter((key) => !/^holdfast:(?:fence|born)$/.test(key))
    if (left.length === 0 || isLast) return left
  }
}

/** A process that was granted the key and struck within this time may not have told of it. */
const UNTOLD_MS = 100

/** What the processes have told. */
class Record {
  /** When one of them was killed or paused. */
  readonly blows: number[] = []
  readonly #asked = new Map<string, LineMoment>()
  readonly #holding = new Map<string, Turn>()
  readonly #turns: Turn[] = []
  readonly #errors: string[] = []
  #aborts = 0

  follow(order: LineOrder): ChildProcess {
    const worker = fork(WORKER, [JSON.stringify(order)], { stdio: ['ignore', 'pipe', 'inherit', 'ipc'] })
    if (worker.stdout)
      createInterface({ input: worker.stdout }).on('line', (line) => this.#note(JSON.parse(line) as LineMoment))
    return worker
  }

  #note({ event, waiter, at, sentAt = 0, fence = '0', until = 0, message }: LineMoment): void {
    if (event === 'asked') this.#asked.set(waiter, { event, waiter, at, sentAt })
    if (event === 'left') this.#aborts++
    if (event === 'error') this.#errors.push(`${waiter}: ${message}`)
    if (event === 'held') {
      const asked = this.#asked.get(waiter)
      const turn = {
        waiter,
        fence: BigInt(fence),
        sentAt: asked?.sentAt ?? 0,
        answeredAt: asked?.at ?? 0,
        heldAt: at,
        endedAt: until,
        letGo: false,
      }
      this.#holding.set(waiter, turn)
      this.#turns.push(turn)
    }
    const holding = this.#holding.get(waiter)
    if (event === 'freed' && holding && at < holding.endedAt) {
      holding.endedAt = at
      holding.letGo = true
    }
  }

  judge(from: number, to: number, sent: number, waiters: number, ttlMs: number) {
    const turns = this.#turns.toSorted((a, b) => a.heldAt - b.heldAt)
    const overlaps: string[] = []
    const fencesOutOfOrder: string[] = []
    const outOfOrder: string[] = []
    const served = new Map<string, number>()
    let [longestStallMs, longestAfterDeathMs] = [0, 0]
    let last: Turn | undefined
    let latest: Turn | undefined
    let counted = 0
    for (const turn of turns) {
      const { waiter, fence, heldAt } = turn
      if (last) {
        if (heldAt < last.endedAt)
          overlaps.push(`${waiter} held ${(last.endedAt - heldAt).toFixed(3)} ms before ${last.waiter} had ended`)
        if (fence <= last.fence) fencesOutOfOrder.push(`${fence} after ${last.fence}`)
        const { endedAt, letGo } = last
        const free = heldAt - endedAt
        const isUntold = free >= ttlMs && this.blows.some((at) => Math.abs(at - endedAt) < UNTOLD_MS)
        if (heldAt >= from && heldAt < to) {
          if (letGo && !isUntold) longestStallMs = Math.max(longestStallMs, free)
          else longestAfterDeathMs = Math.max(longestAfterDeathMs, isUntold ? free - ttlMs : free)
        }
      }
      last = turn
      if (heldAt < from || heldAt >= to) continue
      if (latest && latest.sentAt > turn.answeredAt)
        outOfOrder.push(
          `${latest.waiter} was served before ${waiter}, and asked ${(latest.sentAt - turn.answeredAt).toFixed(3)} ms later`,
        )
      if (!latest || turn.sentAt > latest.sentAt) latest = turn
      counted++
      served.set(waiter, (served.get(waiter) ?? 0) + 1)
    }
    const counts = [...served.values()]
    return {
      turns: counted,
      aborts: this.#aborts,
      errors: this.#errors,
      overlaps,
      fencesOutOfOrder,
      outOfOrder,
      most: Math.max(...counts),
      fewest: served.size < waiters ? 0 : Math.min(...counts),
      commandsPerTurn: sent / counted,
      longestStallMs,
      longestAfterDeathMs,
    }
  }
}
