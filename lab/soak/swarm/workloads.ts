/** The loops that a worker runs side by side. Each reports the periods in which it may rely on a lease. */
import { setMaxListeners } from 'node:events'
import type { Lease } from '../../../src/core/lease.js'
import type { AcquireOptions } from '../../../src/core/options.js'
import type { schedule } from '../../../src/jobs/schedule/index.js'
import type { Leases } from '../../../src/leases.js'
import { errorMessage } from '../../../src/util/error-message.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'
import type { Hold } from '../../torture/history.js'
import { delay, now } from '../../torture/time.js'
import { SEMAPHORE_LIMIT } from '../../torture/worker/protocol.js'
import { send } from '../../torture/worker/serve.js'
import { jobPeriodSeconds, SLOT_MS, type WorkerPlan, type Workload } from './plan.js'
import { pairKey, rivalsOf } from './turns.js'
import type { HoldLimits } from './undisturbed.js'

const SAMPLE_MS = 50
/** With `everyMs`, a call this long before a period already counts for it. */
const EARLY_MS = SLOT_MS / 10
const KEYS = 4
const KEY_LOOPS = 2
const EAGER_CALLERS = 4

const slotAt = (wallMs: number): number => Math.floor(wallMs / SLOT_MS) * SLOT_MS

export interface Context {
  readonly leases: Leases
  readonly plan: WorkerPlan
  readonly worker: number
  readonly label: string
  readonly schedule: typeof schedule
  isExpected(error: unknown): boolean
}

type Details = Pick<Hold, 'workload'> & Partial<Pick<Hold, 'slot' | 'isShared'>> & HoldLimits
type Attempt = (random: SeededRandom, options: AcquireOptions) => Promise<unknown>

export class Workloads {
  readonly #context: Context
  readonly #stop = new AbortController()
  #loops: Promise<unknown>[] = []
  #labels = 0
  #holds = 0

  constructor(context: Context) {
    this.#context = context
    setMaxListeners(0, this.#stop.signal)
  }

  nextLabel(): string {
    const { label, plan } = this.#context
    const count = this.#labels++
    return plan.labels === 'fixed' ? label : `${label} job ${plan.labels === 'unique' ? count : count % 2}`
  }

  fenceOf({ fence, key }: Lease): bigint | null {
    const { parameters, quorum, leases } = this.#context.plan
    if ((parameters.fencing ?? quorum.fencing) === 'none') return null
    if (fence < BigInt(`${leases.fenceFloor ?? 0}`)) this.#report(new Error(`"${key}" got ${fence}, below fenceFloor`))
    return fence
  }

  start(): void {
    const { leases, label, plan, worker } = this.#context
    const { signal } = this.#stop
    const attempts = this.#attempts()
    const names = plan.workloads.flatMap((name) => Array<Workload>(name === 'keys' ? KEY_LOOPS : 1).fill(name))
    const keepOwnKey = () => leases.run(`own ${label}`, { signal }, (lease) => this.#hold(lease, Infinity))
    this.#loops = [keepOwnKey, ...names.map((name) => attempts[name])].map((each, index) => this.#loop(each, index))
    this.#loops.push(this.#tryKeys())
    for (const rival of rivalsOf(worker))
      for (let caller = 0; caller < (plan.isEager ? EAGER_CALLERS : 1); caller++)
        this.#loops.push(this.#contend(pairKey(worker, rival), caller))
  }

  async stop(): Promise<void> {
    this.#stop.abort()
    await Promise.all(this.#loops)
  }

  #attempts(): Record<Workload, Attempt> {
    const { leases, plan, worker, schedule } = this.#context
    const { signal } = this.#stop
    const onError = (error: unknown) => this.#report(error)
    /** A few holds need renewals. */
    const lengthMs = (random: SeededRandom) => (random.chance(0.05) ? 1.2 * plan.ttlMs : 20 + random.below(plan.holdMs))
    const limited = (workload: Hold['workload'], { minHoldMs, maxHoldMs }: AcquireOptions) => ({
      workload,
      minHoldMs,
      maxHoldMs,
    })
    const holdAll = (all: readonly Lease[], ms: number, details: Details) =>
      Promise.all(all.map((lease) => this.#hold(lease, ms, details)))
    // Nothing here calls `renew()`, so only a plain lease that is held briefly does without the heartbeat.
    const renewed = ({ heartbeat, ...options }: AcquireOptions) => options
    const ofTerms = ({ heartbeat, waitMs, ...options }: AcquireOptions) => ({ ...options, signal, onError })
    return {
      keys: (random, options) => {
        const [key, ms] = [`keys-${random.below(KEYS)}`, options.heartbeat === false ? SAMPLE_MS : lengthMs(random)]
        return leases.run(key, options, async (lease) => {
          const isNested = plan.leases.reentrant && random.chance(0.5)
          await Promise.all([
            this.#hold(lease, ms, limited('lease', options)),
            isNested && leases.run(key, { signal }, () => {}),
          ])
        })
      },
      groups: (random, options) => {
        const first = random.below(KEYS)
        const keys = [first, (first + 1) % KEYS].map((index) => `groups-${index}`)
        // The workers would deadlock if `runAll()` took the keys in the given order.
        if (worker % 2 === 1) keys.reverse()
        return leases.runAll(keys, renewed(options), (group) =>
          holdAll(
            keys.map((key) => group.get(key)),
            lengthMs(random),
            limited('lease', options),
          ),
        )
      },
      permits: (random, options) => {
        const semaphore = leases.semaphore('permits', { limit: SEMAPHORE_LIMIT })
        const hold = (permits: readonly Lease[]) => holdAll(permits, lengthMs(random), limited('semaphore', options))
        return random.chance(0.3)
          ? semaphore.runMany(SEMAPHORE_LIMIT, renewed(options), ({ permits }) => hold(permits))
          : semaphore.run(renewed(options), (permit) => hold([permit]))
      },
      'read-write': async (random, options) => {
        const isShared = random.chance(0.6)
        const lock = leases.readWrite('read-write', { fencedReads: plan.fencedReads })
        const hold = (lease: Lease) =>
          this.#hold(lease, lengthMs(random), { ...limited('read-write', options), isShared })
        await lock[isShared ? 'read' : 'write'].run(renewed(options), hold)
        // A writer takes 65 keys, so a faster loop would use most of the round's CPU time.
        if (!isShared) await delay(random.below(1_000), signal)
      },
      once: (random, options) => {
        let slot: number | undefined = slotAt(Date.now())
        const hold = (lease: Lease) => this.#hold(lease, lengthMs(random), { workload: 'once', slot })
        const when = plan.clockSkewsMs ? { everyMs: SLOT_MS } : { slot: new Date(slot) }
        const result = leases.once('once', { ...renewed(options), ...when }, hold)
        // The call has read the clock itself, so near the end of a period its slot is unknown.
        if (when.everyMs && slotAt(Date.now() + EARLY_MS) !== slot) slot = undefined
        return result
      },
      election: async (random, options) => {
        const serve = (lease: Lease) => this.#hold(lease, Infinity, { workload: 'election' })
        const election = leases.elect('election', ofTerms(options), serve)
        await delay(plan.ttlMs * (1 + 2 * random.next()), signal)
        await election.stop()
      },
      schedule: async (random, options) => {
        const cron = `*/${jobPeriodSeconds(plan)} * * * * *`
        const job = schedule(leases, 'schedule', { ...ofTerms(options), cron }, (lease, { plannedAt }) =>
          this.#hold(lease, 20 + random.below(250), { workload: 'schedule', slot: plannedAt.getTime() }),
        )
        while (!signal.aborted) await delay(60_000, signal)
        await job.stop()
      },
    }
  }

  /**
   * The other loops mostly wait. These calls arrive also during a fault, so that many grants meet it, and each has
   * rivals that notice if the store frees its key too early.
   */
  async #tryKeys(): Promise<void> {
    const { leases, plan, label } = this.#context
    const { signal } = this.#stop
    const random = new SeededRandom(`${plan.seed}/${plan.round}/${label}/tries`)
    const pending = new Set<Promise<unknown>>()
    for (; !signal.aborted; await delay(random.below(2_000 / plan.triesPerSecond), signal)) {
      const [key, ms] = [`tries-${random.below(2 * plan.triesPerSecond)}`, 200 + random.below(600)]
      // Only a call that may wait has the time to repeat a request that timed out.
      const waitMs = random.chance(0.25) ? 0 : plan.ttlMs
      const call = leases
        .run(key, { label: this.nextLabel(), waitMs }, (lease) => this.#hold(lease, ms))
        .catch((error) => this.#report(error))
        .finally(() => pending.delete(call))
      pending.add(call)
    }
    await Promise.all(pending)
  }

  async #contend(key: string, caller: number): Promise<void> {
    const { leases, plan, label } = this.#context
    const { signal } = this.#stop
    const random = new SeededRandom(`${plan.seed}/${plan.round}/${label}/${key}/${caller}`)
    while (!signal.aborted) {
      try {
        await leases.run(key, { label: this.nextLabel(), signal }, (lease) => this.#hold(lease, plan.holdMs))
        if (plan.isEager) continue
      } catch (error) {
        if (error !== signal.reason) this.#report(error)
      }
      await delay(50 + random.below(1_000), signal)
    }
  }

  async #loop(attempt: Attempt, index: number): Promise<void> {
    const { plan, label } = this.#context
    const { signal } = this.#stop
    const random = new SeededRandom(`${plan.seed}/${plan.round}/${label}/${index}`)
    for (; !signal.aborted; await delay(50 + random.below(300), signal)) {
      const { signal: cancelMs, ...drawn } = Object.fromEntries(
        Object.entries(plan.calls).filter(() => random.chance(0.4)),
      )
      const cancel = new AbortController()
      const abort = () => cancel.abort()
      const timer = cancelMs === undefined ? undefined : setTimeout(abort, cancelMs as number)
      signal.addEventListener('abort', abort)
      await attempt(random, { ...drawn, label: this.nextLabel(), signal: cancel.signal }).catch((error) => {
        if (error !== cancel.signal.reason && error !== signal.reason) this.#report(error)
      })
      signal.removeEventListener('abort', abort)
      clearTimeout(timer)
    }
  }

  /** Reads the clock before the remaining time, so that a stall can only make the reported deadline earlier. */
  async #hold(lease: Lease, ms: number, details: Details = { workload: 'lease' }): Promise<void> {
    const [id, from, { key, signal, readFence }] = [++this.#holds, now(), lease]
    const isFencedRead = details.isShared && this.#context.plan.fencedReads
    const fences = details.isShared
      ? { fence: null, ...(isFencedRead && { readFence }) }
      : { fence: this.fenceOf(lease) }
    const hold = { slot: undefined, ...details, ...fences, key, from }
    let [until, abortedAt] = [from, Infinity]
    const ended = new AbortController()
    const onAbort = () => {
      abortedAt = now()
      ended.abort()
    }
    signal.addEventListener('abort', onAbort)
    for (;;) {
      const [at, remainingMs] = [now(), lease.remainingMs]
      if (remainingMs <= 0 || signal.aborted) break
      if (at + remainingMs > until + 1) {
        until = at + remainingMs
        send({ type: 'held', id, hold: { ...hold, until, state: 'open' } })
      }
      if (at >= from + ms || this.#stop.signal.aborted) break
      await delay(Math.min(SAMPLE_MS, from + ms - at), ended.signal)
    }
    signal.removeEventListener('abort', onAbort)
    const reason = signal.reason?.reason
    const isLost = signal.aborted && !['max-hold', 'closed'].includes(reason)
    const wasDropped = ['missing', 'taken'].includes(reason) && abortedAt < until
    const end = { until: Math.min(until, abortedAt, now()), state: isLost ? 'lost' : 'released', wasDropped } as const
    send({ type: 'held', id, hold: { ...hold, ...end } })
  }

  #report(error: unknown): void {
    send({ type: 'error', message: errorMessage(error), expected: this.#context.isExpected(error) })
  }
}
