/**
 * A holder and contenders under load while the master is killed and replaced, on whatever replaces masters. What is counted: how often
 * two believed at once, what a guarded resource refused, fences that repeat or go back, and how soon an old holder heard of its loss.
 */
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, type Lease, type Leases } from '../../../src/index.js'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import { type Belief, judge } from '../beliefs.js'
import type { TestClient } from '../servers/redis-clients.js'
import { now } from './fixture.js'

/** Servers of which one is the master. Sentinel is one; a Cluster is another. */
export interface Topology {
  readonly name: string
  readonly libraries: readonly string[]
  /** The caller closes it with `close`. */
  open(library: string): TestClient
  close(client: TestClient): void
  /** From now on nothing that the master does reaches its replicas. Resolves when that is sure. */
  stallReplication(): Promise<void>
  /** Kills it. Resolves when another has taken its place, as clients can learn. */
  replaceMaster(): Promise<void>
  /** Everybody is back and in step. */
  settle(): Promise<void>
}

export interface FailoverOptions {
  readonly rounds: number
  /** What the master did last is surely lost. */
  readonly stalled: boolean
  /** The heartbeat is a third of it. */
  readonly ttlMs: number
  readonly store?: RedisOptions
}

export interface FailoverReport {
  readonly rounds: number
  readonly grants: number
  /** Holders of the moment of a kill, and those among them who lost their lease. */
  readonly lost: number
  readonly reasons: readonly string[]
  /** Pairs of beliefs that overlapped. */
  readonly overlaps: readonly string[]
  /** Writes that carried a fence below one that the resource had seen. */
  readonly refusedWrites: number
  readonly acceptedWrites: number
  /** Repeated, or below one before it. Must be empty. */
  readonly wrongFences: readonly string[]
  /** From the moment at which clients could learn of the new master, the longest; the heartbeat to compare it with. */
  readonly heardAfterMs: number
  readonly heartbeatMs: number
  /** From the kill until somebody else held, the longest. */
  readonly replacedAfterMs: number
}

/** All contend for it. */
export const KEY = 'guarded'
const GIVE_UP_MS = 30_000
const UNDER_LOAD_MS = 500

/** Lets only those write whose fence is not below one that it has seen. */
class Guarded {
  highest = 0n
  accepted = 0
  refused = 0

  write(fence: bigint): void {
    if (fence < this.highest) this.refused++
    else {
      this.highest = fence
      this.accepted++
    }
  }
}

interface Held {
  readonly lease: Lease
  readonly belief: Belief & { until: number }
}

class Load {
  readonly guarded = new Guarded()
  readonly beliefs: (Belief & { until: number })[] = []
  readonly #parties: { readonly leases: Leases; readonly end: () => Promise<void> }[] = []
  readonly #loops: Promise<void>[] = []
  #over = false
  /** Who is granted it from now on keeps it while it may. */
  stayFrom = Number.POSITIVE_INFINITY
  holder: Held | null = null

  start(topology: Topology, { ttlMs, store }: FailoverOptions): void {
    for (const [n, library] of [...topology.libraries, ...topology.libraries].entries()) {
      const client = topology.open(library)
      const leases = createLeases(redisStore(client, { trustRestart: true, ...store }), { ttlMs })
      this.#parties.push({
        leases,
        end: async () => {
          await leases.close().catch(() => {})
          topology.close(client)
        },
      })
      this.#loops.push(this.#contend(leases, `${library} ${n}`))
    }
  }

  async #contend(leases: Leases, who: string): Promise<void> {
    while (!this.#over) {
      const lease = await leases.acquire(KEY, { waitMs: 500 }).catch(() => null)
      if (lease) await this.#hold(lease, who)
      else await sleep(10)
    }
  }

  async #hold(lease: Lease, who: string): Promise<void> {
    const belief = { key: KEY, who, fence: lease.fence, from: now(), until: Number.POSITIVE_INFINITY }
    this.beliefs.push(belief)
    const held = { lease, belief }
    this.holder = held
    lease.signal.addEventListener('abort', () => {
      belief.until = Math.min(belief.until, now())
    })
    const enough = belief.from + 40 + Math.random() * 80
    while (lease.held && !this.#over && (belief.from >= this.stayFrom || now() < enough)) {
      this.guarded.write(lease.fence)
      await sleep(5)
    }
    belief.until = Math.min(belief.until, now())
    // What was on its way when the belief ended, and arrives when the next one has begun.
    if (lease.signal.aborted) {
      while (this.guarded.highest <= lease.fence && !this.#over) await sleep(5)
      this.guarded.write(lease.fence)
    }
    await lease.release().catch(() => {})
  }

  /** Resolves with one that satisfies it. */
  async held(isIt: (held: Held) => boolean): Promise<Held> {
    for (const began = now(); ; await sleep(5)) {
      if (this.holder && isIt(this.holder)) return this.holder
      if (now() - began > GIVE_UP_MS) throw new Error(`nobody holds within ${GIVE_UP_MS} ms`)
    }
  }

  async end(): Promise<void> {
    this.#over = true
    await Promise.all(this.#parties.map(({ end }) => end()))
    await Promise.all(this.#loops)
  }
}

export async function failovers(topology: Topology, options: FailoverOptions): Promise<FailoverReport> {
  const load = new Load()
  const reasons: string[] = []
  const heartbeatMs = options.ttlMs / 3
  let heardAfterMs = 0
  let replacedAfterMs = 0
  load.start(topology, options)
  try {
    for (let round = 0; round < options.rounds; round++) {
      await topology.settle()
      if (options.stalled) await topology.stallReplication()
      await sleep(UNDER_LOAD_MS)
      const since = now()
      load.stayFrom = since
      const old = await load.held(({ lease, belief }) => lease.held && belief.from >= since)
      const killedAt = now()
      await topology.replaceMaster()
      const replacedAt = now()
      // Its loss is certain: it stays until it hears of it.
      if (options.stalled && !old.lease.signal.aborted)
        await Promise.race([once(old.lease.signal, 'abort'), sleep(GIVE_UP_MS)])
      load.stayFrom = Number.POSITIVE_INFINITY
      await load.held(({ lease, belief }) => lease.held && belief.from > replacedAt)
      replacedAfterMs = Math.max(replacedAfterMs, now() - killedAt)
      if (!old.lease.signal.aborted) continue
      reasons.push((old.lease.signal.reason as { reason?: string }).reason ?? 'unknown')
      heardAfterMs = Math.max(heardAfterMs, old.belief.until - replacedAt)
    }
  } finally {
    await load.end()
  }
  const { overlaps, fencesOutOfOrder } = judge(load.beliefs)
  const repeated = new Set<bigint>()
  const wrongFences = [...fencesOutOfOrder]
  for (const { fence, who } of load.beliefs) {
    if (repeated.has(fence)) wrongFences.push(`${fence} was given again, to ${who}`)
    repeated.add(fence)
  }
  return {
    rounds: options.rounds,
    grants: load.beliefs.length,
    lost: reasons.length,
    reasons,
    overlaps,
    refusedWrites: load.guarded.refused,
    acceptedWrites: load.guarded.accepted,
    wrongFences,
    heardAfterMs,
    heartbeatMs,
    replacedAfterMs,
  }
}
