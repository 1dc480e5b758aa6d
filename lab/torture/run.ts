/** Runs fault cycles against a deployment: catch a holder, inject a fault, heal it, and wait for progress. */
import { once } from 'node:events'
import { StoreError } from '../../src/errors.js'
import { errorMessage } from '../../src/util/error-message.js'
import { formatDuration } from '../../src/util/format-duration.js'
import { Coordinator, type CoordinatorOptions, type Holder } from './coordinator.js'
import { defaultFaults, faultTraits, graceMs, inject, isLasting, serverFault, unavailableFaults } from './faults.js'
import {
  type CheckName,
  type Cycle,
  conflicts,
  type History,
  type Hold,
  type Waiver,
  WORKERS,
  workerName,
} from './history.js'
import { Job } from './job/job.js'
import { type FaultName, isReplicationFault, WORKLOADS, type Workload } from './names.js'
import { probeReadWrite } from './read-write.js'
import { type Step, schedule } from './schedule.js'
import { Service, type ServiceOptions } from './service/load.js'
import { delay, now } from './time.js'
import type { WorkerProcess } from './worker-process.js'

export interface RunOptions extends CoordinatorOptions, ServiceOptions {
  readonly seed: number
  readonly cycles?: number | undefined
  readonly durationMs?: number | undefined
  /** Default: those of `defaultFaults` that the deployment supports. */
  readonly faults?: readonly FaultName[] | undefined
  readonly workloads?: readonly Workload[] | undefined
  /** How long recovery may take. The default is generous, so that an overloaded machine causes no violation. */
  readonly progressTimeoutMs?: number
  onCycle?(step: Step, history: History): void
  /** Called when the service workload has started, before any fault. */
  onLoad?(): void
  /** Further work and faults of the caller's, while the workers are running. */
  beforeCycles?(coordinator: Coordinator): Promise<void>
  afterCycles?(coordinator: Coordinator): Promise<void>
}

/** The time for waiters to join the queue, and for a stale holder's late requests to take effect. */
const SETTLE_MS = 150
const MAX_JITTER_MS = 1_000
const INSPECT_EVERY_MS = 250
/** How long a fault waits for the turn of the worker that it aims at, before it hits another holder. */
const LEADER_TURN_MS = 3_000

/** Returns the history, even of a run that ends early. The caller ends the deployment. */
export async function runTorture(options: RunOptions): Promise<History> {
  const { signal = new AbortController().signal } = options
  const coordinator = new Coordinator(options)
  const { history } = coordinator
  history.startedAt = now()
  try {
    await Promise.race([new Run(coordinator, options).run(), once(signal, 'abort')])
    signal.throwIfAborted()
  } catch (error) {
    history.incomplete = signal.aborted ? 'the run was interrupted' : errorMessage(error)
  }
  await coordinator.end()
  if (history.holds.length > 0 || signal.aborted) return history
  const cause = coordinator.lastError ?? history.incomplete
  throw new StoreError(`no worker could acquire a lease: ${cause}`, 'none')
}

class Run {
  readonly #coordinator: Coordinator
  readonly #options: RunOptions
  readonly #timeoutMs: number
  readonly #service: Service | undefined
  readonly #job: Job | undefined
  #epoch: string | undefined

  constructor(coordinator: Coordinator, options: RunOptions) {
    this.#coordinator = coordinator
    this.#options = options
    const { ttlMs, sessionMs = 0 } = options.deployment
    this.#timeoutMs = options.progressTimeoutMs ?? 60_000 + 5 * ttlMs + sessionMs
    this.#service = options.isService ? new Service(coordinator, ttlMs, options) : undefined
    this.#job = options.workloads?.includes('schedule') ? new Job(coordinator, options) : undefined
  }

  async run(): Promise<void> {
    const { deployment, seed, cycles = Infinity, durationMs = Infinity, isService } = this.#options
    const workloads: readonly Workload[] = isService ? ['lease'] : (this.#options.workloads ?? WORKLOADS)
    const { history } = this.#coordinator
    const selected = this.#options.faults ?? defaultFaults(isService)
    const unavailable = unavailableFaults(deployment, selected)
    const faults = selected.filter((name) => !unavailable[name])
    history.plannedFaults = faults
    this.#epoch = await deployment.epoch?.()
    for (let index = 0; index < WORKERS; index++) await this.#coordinator.startWorker(index)
    for (const workload of workloads) await this.#warmUp(workload)
    await this.#assertProxied()
    if (workloads.includes('read-write')) await this.#probeReadWrite()
    if (this.#service) {
      this.#options.onLoad?.()
      await this.#service.start(faults.length === 0 ? (this.#options.durationMs ?? 0) : 0)
    }
    await this.#options.beforeCycles?.(this.#coordinator)
    const endAt = now() + durationMs
    for (const step of schedule(seed, faults, workloads)) {
      if (history.cycles.length >= cycles || now() >= endAt) break
      this.#options.onCycle?.(step, history)
      await this.#cycle(step)
      if (step.workload === 'read-write') await this.#probeReadWrite()
      const isFailover = serverFault(deployment, step.fault) === serverFault(deployment, 'failover')
      await this.#detectFailover(isFailover || history.cycles.at(-1)?.partition !== undefined)
    }
    await this.#options.afterCycles?.(this.#coordinator)
    await this.#finalChecks()
  }

  /** A workload that fails without any fault, for example for lack of permission, is not a violation. */
  async #warmUp(workload: Workload): Promise<void> {
    const coordinator = this.#coordinator
    await this.#switchTo(workload)
    const hasRun = () => coordinator.history.holds.some((hold) => hold.workload === workload)
    if (await coordinator.waitFor(hasRun, this.#timeoutMs)) return
    throw new Error(`the ${workload} workload did not start: ${coordinator.lastError ?? 'the store granted no lease'}`)
  }

  /** A heartbeat thread that connected directly would pass every network fault without meeting it. */
  async #assertProxied(): Promise<void> {
    const { deployment, hasThread } = this.#options
    const coordinator = this.#coordinator
    const isProxied = () => coordinator.workers.every(({ proxy }) => proxy.counts.replyBytes > 0)
    if (!hasThread || deployment.isFile || (await coordinator.waitFor(isProxied, this.#timeoutMs))) return
    throw new Error('a heartbeat thread did not connect through its proxy, so network faults cannot reach it')
  }

  async #probeReadWrite(): Promise<void> {
    await this.#switchTo('read-write')
    await probeReadWrite(this.#coordinator, this.#options.deployment, (...args) => this.#expect(...args))
  }

  async #cycle(step: Step): Promise<void> {
    const coordinator = this.#coordinator
    const { history, workers } = coordinator
    const { deployment } = this.#options
    const { fault, random } = step
    const { prepare, waives = [] } = faultTraits(deployment, fault)
    await prepare?.()
    const holder = await this.#catchHolder(step)
    const { hold } = holder
    const others = workers.filter((worker) => worker !== holder.worker)
    if (random.chance(0.5)) others.reverse()
    const waiter = (others.find((worker) => !coordinator.holders.has(worker)) ?? others[0]) as WorkerProcess
    const successor = coordinator.trap((each) => conflicts(each, hold) && each.worker !== hold.worker)
    const waiver: Waiver = { fault, checks: waives, from: now(), until: Infinity }
    if (waives.length > 0) history.waivers.push(waiver)
    const begin = (worker: WorkerProcess | null) => {
      const from = now()
      history.cycles.push({ fault, hold, worker: worker?.index ?? null, from, healedAt: Infinity })
      return from
    }
    const parties = { coordinator, deployment, holder, waiter, successor }
    const restore = await inject({ ...step, ...parties, waiver, timeoutMs: this.#timeoutMs, begin })
    const cycle = history.cycles.at(-1) as Cycle
    cycle.healedAt = now()
    // The holder must renew its lease under the fault.
    const renewedAt = cycle.from + deployment.ttlMs
    if (isLasting(fault)) await coordinator.waitFor(() => hold.state !== 'open' || now() > renewedAt, Infinity)

    // The old holder writes and releases while its successor is between its own read and write.
    holder.finish()
    await this.#expect('progress', `the holder did not finish after ${fault}`, () => hold.state !== 'open')
    if (successor.holder && hold.state === 'lost') await delay(SETTLE_MS)
    coordinator.releaseTraps()
    const resumed = this.#expectResumption(cycle, waiver)
    await Promise.all([resumed, this.#outlast(cycle, resumed).then(restore)])
    this.#job?.recordOutage(cycle)
  }

  /** Resolves when the recovery has been checked as far as it can be while the fault lasts. */
  async #outlast(cycle: Cycle, resumed: Promise<void>): Promise<void> {
    const blocksKey = cycle.fault === 'open-transaction'
    if (this.#service) await this.#service.judgeAfter(cycle, graceMs(this.#options.deployment, cycle.fault), blocksKey)
    else if (!blocksKey) await resumed
    if (isLasting(cycle.fault)) cycle.lastedUntil = now()
  }

  async #expectResumption({ fault, hold }: Cycle, waiver: Waiver): Promise<void> {
    await this.#expectGrant(`no worker acquired "${hold.key}" after ${fault}`, ({ key }) => key === hold.key)
    if (waiver.checks.includes('fences')) this.#coordinator.resetFences()
    waiver.until = now()
  }

  /** Keeps a worker in its critical section until a random point of its heartbeat interval. */
  async #catchHolder({ fault, occurrence, workload, random }: Step): Promise<Holder> {
    await this.#switchTo(workload)
    const anyoneFrom = now() + LEADER_TURN_MS
    // The workers' URLs can differ, so each worker is isolated in turn.
    const inTurn = isReplicationFault(fault) ? occurrence % WORKERS : undefined
    const isWanted = (worker: number) => worker === (this.#service?.leader ?? inTurn ?? worker) || now() > anyoneFrom
    const isShared = workload === 'read-write' && random.chance(0.5)
    const matches = (hold: Hold) => hold.workload === workload && !!hold.isShared === isShared && isWanted(hold.worker)
    // The run that showed the last recovery saves waiting for another planned time.
    const trap = this.#coordinator.trap(matches, workload === 'schedule')
    await this.#expect('progress', `no worker acquired "${workload}"`, () => trap.holder)
    await delay(SETTLE_MS + random.below(Math.min(this.#options.deployment.ttlMs / 3, MAX_JITTER_MS)))
    const holder = trap.holder as Holder
    if (workload === 'schedule' && random.chance(0.5)) await this.#job?.nearNextTime(holder.hold)
    return holder
  }

  /** An unplanned failover breaks the same assumptions as an injected one. It may have begun a cycle earlier. */
  async #detectFailover(isPlanned: boolean): Promise<void> {
    const { deployment } = this.#options
    const { history } = this.#coordinator
    const previous = this.#epoch
    this.#epoch = await deployment.epoch?.()
    if (isPlanned || this.#epoch === previous) return
    history.unplannedFailovers++
    const checks = serverFault(deployment, 'failover')?.waives ?? []
    const from = history.cycles.at(-2)?.from ?? history.startedAt
    history.waivers.push({ fault: 'failover', checks, from, until: now() + deployment.ttlMs + 1_000 })
    this.#job?.recordOutage({ fault: 'failover', from, healedAt: now() })
  }

  async #finalChecks(): Promise<void> {
    const coordinator = this.#coordinator
    const { workers } = coordinator
    await this.#service?.stop()
    if (this.#job) {
      // A replica that returns accounts for the times that it has missed.
      await this.#switchTo('schedule')
      await this.#job.judge(this.#timeoutMs)
    }
    // With `once`, the same worker may win every slot.
    await this.#switchTo('lease')
    const recover = ({ index }: WorkerProcess) =>
      this.#expectGrant(`${workerName(index)} acquired nothing after the last fault`, ({ worker }) => worker === index)
    await Promise.all(workers.map(recover))
    await this.#switchTo(null)
    await this.#detectFailover(false)
    // The clients are still open, so closing a session cannot hide a leaked lease.
    for (const deadline = now() + this.#timeoutMs; ; await delay(INSPECT_EVERY_MS)) {
      const isLastTry = now() > deadline
      const locked = await coordinator.lockedKeys(this.#timeoutMs)
      if (locked.length === 0) break
      if (isLastTry) this.#fail('cleanup', `"${locked.join('", "')}" did not become free`)
    }
    coordinator.closeClients()
    await this.#expect('cleanup', 'a worker did not exit after closing', () => workers.every((each) => each.hasExited))
  }

  async #switchTo(workload: Workload | null): Promise<void> {
    const { workers } = this.#coordinator
    if (workload !== 'schedule') this.#job?.setRunning(false)
    this.#coordinator.setWorkload(workload)
    const isDone = () => workers.every((worker) => worker.workload === workload)
    await this.#expect('progress', 'a worker did not start or cancel its wait', isDone)
    if (workload === 'schedule') this.#job?.setRunning(true)
  }

  #expectGrant(failure: string, matches: (hold: Hold) => boolean): Promise<void> {
    const { holds } = this.#coordinator.history
    const first = holds.length
    return this.#expect('progress', failure, () => holds.slice(first).some(matches))
  }

  async #expect(check: CheckName, failure: string, condition: () => unknown): Promise<void> {
    if (!(await this.#coordinator.waitFor(condition, this.#timeoutMs))) this.#fail(check, failure)
  }

  #fail(check: CheckName, failure: string): never {
    const { lastError, history } = this.#coordinator
    const message = `${failure} within ${formatDuration(this.#timeoutMs)}`
    // A store that goes away before the first fault makes the run inconclusive.
    if (history.cycles.length > 0 || history.storeError === null)
      this.#coordinator.report(check, lastError ? `${message}; last error: ${lastError}` : message)
    throw new Error(message)
  }
}
