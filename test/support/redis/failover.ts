/**
 * Runs contenders through repeated failovers. Measures overlapping holders, rejected stale writes, fencing token order,
 * and how quickly a former holder learns of its loss.
 */
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, type Lease, type Leases } from '../../../src/index.js'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import type { TestClient } from '../servers/redis-clients.js'
import { findViolations, type ValidityPeriod } from '../validity-periods.js'
import { now } from './fixture.js'

/** A deployment with automatic failover: Sentinel or Cluster. */
export interface Topology {
  readonly name: string
  readonly libraries: readonly string[]
  /** The caller closes it with `close`. */
  open(library: string): TestClient
  close(client: TestClient): void
  /** Stops replication, and resolves once it has stopped. */
  stallReplication(): Promise<void>
  /** Kills the master, and resolves when clients can discover its replacement. */
  replaceMaster(): Promise<void>
  /** Restarts dead servers and waits for replication. */
  settle(): Promise<void>
}

export interface FailoverOptions {
  readonly rounds: number
  /** Stops replication before each failover, so that the current lease is always lost. */
  readonly stalled: boolean
  /** The heartbeat is a third of it. */
  readonly ttlMs: number
  readonly store?: RedisOptions
}

export interface FailoverReport {
  readonly rounds: number
  readonly grants: number
  /** The number of leases lost in failovers. */
  readonly lost: number
  readonly reasons: readonly string[]
  /** Pairs of holders whose validity periods overlapped. */
  readonly overlaps: readonly string[]
  /** Writes that carried a fence below one that the resource had seen. */
  readonly refusedWrites: number
  readonly acceptedWrites: number
  /** Fencing tokens that repeated or decreased. Must be empty. */
  readonly wrongFences: readonly string[]
  /** The longest delay from a completed failover to the loss notification. */
  readonly notifiedAfterMs: number
  readonly heartbeatMs: number
  /** The longest delay from a kill to the next acquisition. */
  readonly replacedAfterMs: number
}

/** The contended key. */
export const KEY = 'guarded'
const GIVE_UP_MS = 30_000
const UNDER_LOAD_MS = 500

/** Rejects writes whose fencing token is below the highest that it has seen. */
class FencedResource {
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
  readonly period: ValidityPeriod & { until: number }
}

class Load {
  readonly guarded = new FencedResource()
  readonly periods: (ValidityPeriod & { until: number })[] = []
  readonly #contenders: { readonly leases: Leases; readonly end: () => Promise<void> }[] = []
  readonly #loops: Promise<void>[] = []
  #stopped = false
  /** Leases acquired after this time are held for as long as possible. */
  holdFrom = Number.POSITIVE_INFINITY
  holder: Held | null = null

  start(topology: Topology, { ttlMs, store }: FailoverOptions): void {
    for (const [n, library] of [...topology.libraries, ...topology.libraries].entries()) {
      const client = topology.open(library)
      const leases = createLeases(redisStore(client, { trustRestart: true, ...store }), { ttlMs })
      this.#contenders.push({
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
    while (!this.#stopped) {
      const lease = await leases.acquire(KEY, { waitMs: 500 }).catch(() => null)
      if (lease) await this.#hold(lease, who)
      else await sleep(10)
    }
  }

  async #hold(lease: Lease, who: string): Promise<void> {
    const period = { key: KEY, who, fence: lease.fence, from: now(), until: Number.POSITIVE_INFINITY }
    this.periods.push(period)
    const held = { lease, period }
    this.holder = held
    lease.signal.addEventListener('abort', () => {
      period.until = Math.min(period.until, now())
    })
    const releaseAt = period.from + 40 + Math.random() * 80
    while (lease.held && !this.#stopped && (period.from >= this.holdFrom || now() < releaseAt)) {
      this.guarded.write(lease.fence)
      await sleep(5)
    }
    period.until = Math.min(period.until, now())
    // Simulate a delayed write that arrives after the next holder has started.
    if (lease.signal.aborted) {
      while (this.guarded.highest <= lease.fence && !this.#stopped) await sleep(5)
      this.guarded.write(lease.fence)
    }
    await lease.release().catch(() => {})
  }

  /** Waits for a holder that satisfies the predicate. */
  async held(predicate: (held: Held) => boolean): Promise<Held> {
    for (const began = now(); ; await sleep(5)) {
      if (this.holder && predicate(this.holder)) return this.holder
      if (now() - began > GIVE_UP_MS) throw new Error(`no contender acquired the key within ${GIVE_UP_MS} ms`)
    }
  }

  async end(): Promise<void> {
    this.#stopped = true
    await Promise.all(this.#contenders.map(({ end }) => end()))
    await Promise.all(this.#loops)
  }
}

export async function runFailovers(topology: Topology, options: FailoverOptions): Promise<FailoverReport> {
  const load = new Load()
  const reasons: string[] = []
  const heartbeatMs = options.ttlMs / 3
  let notifiedAfterMs = 0
  let replacedAfterMs = 0
  load.start(topology, options)
  try {
    for (let round = 0; round < options.rounds; round++) {
      await topology.settle()
      if (options.stalled) await topology.stallReplication()
      await sleep(UNDER_LOAD_MS)
      const since = now()
      load.holdFrom = since
      const old = await load.held(({ lease, period }) => lease.held && period.from >= since)
      const killedAt = now()
      await topology.replaceMaster()
      const replacedAt = now()
      // The lease was not replicated, so wait for its holder to detect the loss.
      if (options.stalled && !old.lease.signal.aborted)
        await Promise.race([once(old.lease.signal, 'abort'), sleep(GIVE_UP_MS)])
      load.holdFrom = Number.POSITIVE_INFINITY
      await load.held(({ lease, period }) => lease.held && period.from > replacedAt)
      replacedAfterMs = Math.max(replacedAfterMs, now() - killedAt)
      if (!old.lease.signal.aborted) continue
      reasons.push((old.lease.signal.reason as { reason?: string }).reason ?? 'unknown')
      notifiedAfterMs = Math.max(notifiedAfterMs, old.period.until - replacedAt)
    }
  } finally {
    await load.end()
  }
  const { overlaps, fencesOutOfOrder } = findViolations(load.periods)
  const repeated = new Set<bigint>()
  const wrongFences = [...fencesOutOfOrder]
  for (const { fence, who } of load.periods) {
    if (repeated.has(fence)) wrongFences.push(`token ${fence} was issued again, to ${who}`)
    repeated.add(fence)
  }
  return {
    rounds: options.rounds,
    grants: load.periods.length,
    lost: reasons.length,
    reasons,
    overlaps,
    refusedWrites: load.guarded.refused,
    acceptedWrites: load.guarded.accepted,
    wrongFences,
    notifiedAfterMs,
    heartbeatMs,
    replacedAfterMs,
  }
}
