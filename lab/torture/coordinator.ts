/** Runs the workers, serves their reads and writes, and records what they report. */

import { systemEnvironment } from '../../src/runtime/environment.js'
import type { Deployment } from './deployments/deployment.js'
import { type CheckName, History, type Hold, workerName } from './history.js'
import type { Workload } from './names.js'
import type { Operations } from './operations.js'
import { Resources } from './resources.js'
import { maxBlockedMsFor } from './thread.js'
import { delay, now } from './time.js'
import type { WorkerEvent } from './worker/protocol.js'
import { WorkerProcess } from './worker-process.js'

/** The length of an undisturbed hold. */
const HOLD_MS = 100
const POLL_MS = 25
const STALL_MS = 2_000

export interface CoordinatorOptions {
  readonly deployment: Deployment
  /** A program that calls `serveWorker`. Default: `worker/main.ts`, which a bundle must replace with its own copy. */
  readonly worker?: { readonly program: URL; readonly args?: readonly string[] }
  /** The time added to the round trips of each worker. */
  readonly latencyMs?: readonly number[] | undefined
  /** Selects the service workload. */
  readonly isService?: boolean
  /** Makes the workers use the heartbeat thread. */
  readonly hasThread?: boolean
  /** Makes them use the standby thread instead. */
  readonly hasStandbyThread?: boolean
  readonly signal?: AbortSignal
  /** Records the run for export. */
  readonly operations?: Operations | undefined
  /** Called for each store error while no lease has been granted for longer than a fault explains. */
  onStall?(stalledMs: number, storeError: string): void
  /** Receives each event of a worker before it is recorded. */
  onEvent?(worker: number, event: WorkerEvent): void
}

/** A worker inside its critical section. */
export interface Holder {
  readonly worker: WorkerProcess
  readonly hold: Hold
  isChecked: boolean
  isFinishing: boolean
  /** Makes the worker do its last validity check now. */
  check(): void
  /** Lets the worker write and release. Idempotent. */
  finish(): void
}

/** Keeps the next matching holder in its critical section. */
export interface Trap {
  holder?: Holder
  matches(hold: Hold): boolean
}

export class Coordinator {
  readonly history = new History()
  readonly namespace = `torture-${systemEnvironment().random.id().slice(0, 12)}`
  readonly workers: WorkerProcess[] = []
  readonly resources = new Map<string, Resources>()
  readonly holders = new Map<WorkerProcess, Holder>()
  /** The last error of any worker, which usually explains a lack of progress. */
  lastError: string | undefined
  readonly #options: CoordinatorOptions
  readonly #traps = new Set<Trap>()
  /** The open leases that each worker holds outside its critical section, by the worker's ID for them. */
  readonly #otherHolds = new Map<WorkerProcess, Map<number, Hold>>()
  #workload: Workload | null = null
  #isCampaigning = false
  #locked: readonly string[] | undefined
  #isClosing = false
  #failure: Error | undefined

  constructor(options: CoordinatorOptions) {
    this.#options = options
    if (options.hasThread || options.hasStandbyThread)
      this.history.maxBlockedMs = maxBlockedMsFor(options.deployment.ttlMs)
  }

  /** Starts a worker, or replaces a dead one. */
  async startWorker(index: number): Promise<void> {
    const { deployment, worker, latencyMs, isService, operations, hasStandbyThread } = this.#options
    const { ttlMs } = deployment
    const [jobPeriodMs, maxBlockedMs] = [this.history.job?.periodMs, this.history.maxBlockedMs ?? undefined]
    await this.workers[index]?.proxy.close()
    this.#assertRunning()
    const started = await WorkerProcess.start({
      index,
      program: worker?.program ?? new URL('./worker/main.js', import.meta.url),
      args: worker?.args ?? [],
      config: {
        urls: deployment.urlsOf?.(index) ?? deployment.urls,
        ttlMs,
        isService,
        jobPeriodMs,
        maxBlockedMs,
        hasStandbyThread,
        reportsOutcomes: operations !== undefined,
        namespace: this.namespace,
        label: workerName(index),
      },
      latencyMs: latencyMs?.[index] ?? 0,
      route: (destination) => deployment.route?.(destination, index) ?? destination,
      onEvent: (source, event) => this.#onEvent(source, event),
      onExit: (source, status) => this.#onExit(source, status),
    })
    this.workers[index] = started
    this.#otherHolds.set(started, new Map())
    started.send({ type: 'workload', workload: this.#workload })
    if (this.#isCampaigning) started.send({ type: 'campaign', isOn: true })
  }

  setCampaigning(isOn: boolean): void {
    this.#isCampaigning = isOn
    for (const worker of this.workers) worker.send({ type: 'campaign', isOn })
  }

  setWorkload(workload: Workload | null): void {
    if (workload === this.#workload) return
    this.#workload = workload
    for (const worker of this.workers) worker.send({ type: 'workload', workload })
  }

  /** With `takesCurrent`, the trap can also catch a holder that has already acquired its lease. */
  trap(matches: Trap['matches'], takesCurrent = false): Trap {
    const current = takesCurrent && this.holders.values().find((each) => !each.isFinishing && matches(each.hold))
    const trap = { matches, ...(current && { holder: current }) }
    this.#traps.add(trap)
    return trap
  }

  releaseTraps(): void {
    for (const { holder } of this.#traps) holder?.finish()
    this.#traps.clear()
  }

  /** Returns whether `condition` became true in time. Counts polls, so that a stall here is not a timeout. */
  async waitFor(condition: () => unknown, timeoutMs: number): Promise<boolean> {
    for (let waitedMs = 0; ; waitedMs += POLL_MS) {
      this.#assertRunning()
      if (condition()) return true
      if (waitedMs >= timeoutMs) return false
      await delay(POLL_MS)
    }
  }

  /** Returns the keys that are locked or could not be inspected. */
  async lockedKeys(timeoutMs: number): Promise<readonly string[]> {
    const keys = [...new Set(this.history.holds.map(({ key }) => key))]
    this.#locked = undefined
    this.workers[0]?.send({ type: 'inspect', keys })
    await this.waitFor(() => this.#locked, timeoutMs)
    return this.#locked ?? keys
  }

  /** Tells the workers to close their clients, after which they should exit. */
  closeClients(): void {
    this.#isClosing = true
    for (const worker of this.workers) worker.send({ type: 'close' })
  }

  /** Makes the fenced resources accept the store's current tokens again. */
  resetFences(): void {
    for (const resources of this.resources.values()) resources.resetFence()
    this.#options.operations?.reset(now())
  }

  report(check: CheckName, message: string): void {
    this.history.anomalies.push({ check, at: now(), message })
  }

  /** Kills the remaining workers and completes the history. */
  async end(): Promise<void> {
    this.#failure ??= new Error('the run has ended')
    const at = now()
    await Promise.all(this.workers.map((worker) => worker.kill(at)))
    await Promise.all(this.workers.map(({ proxy }) => proxy.close()))
    while (!this.workers.every(({ hasExited }) => hasExited)) await delay(POLL_MS)
    for (const resources of this.resources.values()) resources.markLostUpdates()
    this.history.endedAt = at
  }

  #assertRunning(): void {
    this.#options.signal?.throwIfAborted()
    if (this.#failure) throw this.#failure
  }

  #onEvent(worker: WorkerProcess, event: WorkerEvent): void {
    this.#options.onEvent?.(worker.index, event)
    this.#options.operations?.onEvent(worker.index, event)
    const holder = this.holders.get(worker)
    switch (event.type) {
      case 'acquired':
        this.#onAcquired(worker, event)
        break
      case 'renewed':
        if (holder) this.#renew(holder.hold, event.deadline)
        break
      case 'checked':
        if (holder) holder.isChecked = true
        break
      case 'write':
        if (holder && !holder.hold.isShared) this.#write(holder.hold, event)
        worker.send({ type: 'written' })
        break
      case 'ended':
        this.#endHold(worker, event.at, event.lost ? 'lost' : 'released')
        break
      case 'held':
        this.#onHeld(worker, event)
        break
      case 'answered':
        Object.assign(this.history.service?.calls[event.id] ?? {}, { endedAt: event.at, failure: event.failure })
        break
      case 'reported': {
        const { job } = this.history
        for (let index = 0; job && index < event.count; index++)
          job.reports.set(event.slot - index * job.periodMs, event.outcome)
        break
      }
      case 'locked':
        this.#locked = event.keys
        break
      case 'store-error':
        this.#onStoreError(event.message)
        break
      case 'error':
        this.lastError = event.message
        if (!event.expected) this.report('errors', `${workerName(worker.index)}: ${event.message}`)
    }
  }

  #renew(hold: Hold, deadline: number): void {
    hold.until = deadline
    this.#options.operations?.renewed(hold, now())
  }

  #write(hold: Hold, { versions, at }: Extract<WorkerEvent, { type: 'write' }>): void {
    const write = this.#resourcesOf(hold).write(hold, versions, now())
    this.history.writes.push(write)
    this.#options.operations?.wrote(write, at)
  }

  #onStoreError(message: string): void {
    const { holds, cycles, startedAt, job } = this.history
    const { ttlMs, sessionMs = 0 } = this.#options.deployment
    this.lastError = message
    this.history.storeError = message
    const stalledMs = now() - (holds.at(-1)?.from ?? startedAt)
    const recoveryMs = cycles.length > 0 ? 3 * ttlMs + sessionMs : 0
    if (stalledMs > STALL_MS + recoveryMs + (job?.periodMs ?? 0)) this.#options.onStall?.(stalledMs, message)
  }

  #onAcquired(worker: WorkerProcess, event: Extract<WorkerEvent, { type: 'acquired' }>): void {
    const { workload, key, fence, slot, isShared, at: from, deadline: until } = event
    const requestedAt = Math.min(from, until - this.#options.deployment.ttlMs)
    const times = { requestedAt, from, until }
    const hold: Hold = { worker: worker.index, workload, key, fence, slot, isShared, ...times, state: 'open' }
    this.history.holds.push(hold)
    this.history.storeError = null
    const versions = this.#resourcesOf(hold).read(hold)
    this.#options.operations?.acquired(hold, true)
    this.#options.operations?.read(hold, versions, now())
    const holder: Holder = {
      worker,
      hold,
      isChecked: false,
      isFinishing: false,
      check: () => worker.send({ type: 'check', hold: event.hold }),
      finish() {
        holder.isFinishing = true
        worker.send({ type: 'read', hold: event.hold, versions })
      },
    }
    this.holders.set(worker, holder)
    const trap = [...this.#traps].find((each) => !each.holder && each.matches(hold))
    if (trap) trap.holder = holder
    else void delay(HOLD_MS).then(() => [...this.#traps].some((each) => each.holder === holder) || holder.finish())
  }

  #onHeld(worker: WorkerProcess, { id, hold: reported }: Extract<WorkerEvent, { type: 'held' }>): void {
    const open = this.#otherHolds.get(worker)
    const known = open?.get(id)
    const requestedAt = reported.from - this.#options.deployment.ttlMs
    const hold = Object.assign(known ?? { worker: worker.index, requestedAt }, reported)
    const { operations } = this.#options
    if (!known) this.history.holds.push(hold)
    if (!known) operations?.acquired(hold, false)
    else if (hold.state === 'open') operations?.renewed(hold, now())
    if (hold.state !== 'open') operations?.ended(hold)
    if (hold.state === 'open') open?.set(id, hold)
    else open?.delete(id)
  }

  #resourcesOf({ key }: Hold): Resources {
    const resources = this.resources.getOrInsertComputed(key, () => new Resources())
    return resources
  }

  #endHold(worker: WorkerProcess, at: number, state: Hold['state']): void {
    const hold = this.holders.get(worker)?.hold
    this.holders.delete(worker)
    if (hold) this.#close(hold, at, state)
  }

  #close(hold: Hold, at: number, state: Hold['state']): void {
    hold.until = Math.max(hold.from, Math.min(hold.until, at))
    hold.state = state
    this.#options.operations?.ended(hold)
  }

  #onExit(worker: WorkerProcess, status: number | string | null): void {
    // The time of a crash is unknown, so the hold must not count towards an overlap.
    this.#endHold(worker, worker.killedAt ?? 0, 'killed')
    for (const hold of this.#otherHolds.get(worker)?.values() ?? []) this.#close(hold, worker.killedAt ?? 0, 'killed')
    this.#otherHolds.delete(worker)
    if (worker.killedAt !== undefined || this.#options.signal?.aborted || (this.#isClosing && status === 0)) return
    this.#failure ??= new Error(`${workerName(worker.index)} exited unexpectedly (${status})`)
    this.report('errors', this.#failure.message)
  }
}
