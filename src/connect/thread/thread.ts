import { MessageChannel, type MessagePort, receiveMessageOnPort, SHARE_ENV, Worker } from 'node:worker_threads'
import { StoreError } from '../../errors.js'
import type { Environment, Timer } from '../../runtime/environment.js'
import { errorMessage } from '../../util/error-message.js'
import { LinkedList } from '../../util/linked-list.js'
import { sharedCounters } from '../../util/shared-counters.js'
import type { ThreadConfig } from '../thread-common/config.js'
import { SettingsReader } from '../thread-common/inherited.js'
import { roleData } from '../thread-common/role.js'
import { pulseIntervalMs, SharedState } from '../thread-common/shared-state.js'
import { decodeError } from './errors.js'
import type { KeptLease, LeaseReport, Notice, Question, Report, Request, WorkerData } from './protocol.js'
import { UnreadGrants } from './unread-grants.js'

/** The application's side of a lease that the thread renews. */
export interface ReportTarget {
  /** Notes the deadline or the loss, and runs no listeners. */
  record(report: LeaseReport): void
  /** Tells the lease of a report that was recorded. */
  deliver(report: LeaseReport): void
}

export interface ThreadListener {
  onNotice(notice: Notice): void
  /** Called when the thread has ended without `close()`. */
  onFailure(error: unknown): void
}

const sessionEnded = (owner: string): LeaseReport => ({ type: 'lost', owner, reason: 'session' })

/** The application's side of one worker, from its start to its exit. */
export class Thread {
  /** By the ID of the request that created the watch. */
  readonly hintListeners = new Map<number, () => void>()
  readonly unread = new UnreadGrants((owner) => this.post({ type: 'drop-unread', owner }))
  readonly #environment: Environment
  readonly #listener: ThreadListener
  readonly #shared = new SharedState()
  readonly #settings = new SettingsReader()
  readonly #worker: Worker
  readonly #port: MessagePort
  /** By owner token. */
  readonly #leases = new Map<string, ReportTarget>()
  readonly #pending = new Map<number, { resolve(value: unknown): void; reject(error: unknown): void }>()
  readonly #leaseReports = new LinkedList<LeaseReport>()
  readonly #otherReports = new LinkedList<Exclude<Report, LeaseReport>>()
  readonly #unposted: Request[] = []
  #pulseTimer: Timer | undefined
  #lastId = 0
  #batchesRead = 0
  #isDeliveryScheduled = false
  #isDelivering = false
  #haveLeasesEnded = false
  #isClosing = false
  #hasExited = false

  /** The worker keeps the process running until `unref()`. */
  constructor(file: string, config: ThreadConfig, environment: Environment, listener: ThreadListener) {
    this.#environment = environment
    this.#listener = listener
    this.#shared.publishClock(environment)
    this.#settings.add(config.members)
    // Unlike the worker's own port, a separate one can be read synchronously.
    const { port1, port2 } = new MessageChannel()
    const workerData: WorkerData = {
      ...config,
      ...roleData('heartbeat-thread'),
      port: port2,
      memory: this.#shared.memory,
      counters: sharedCounters(),
      inherited: this.#settings.changes(),
    }
    // The application's flags, such as --input-type or a loader, may not work in this worker.
    this.#worker = new Worker(file, { workerData, transferList: [port2], execArgv: [], env: SHARE_ENV })
    let failure: unknown
    this.#worker.on('error', (error) => {
      failure = error
    })
    this.#worker.on('exit', (code) => this.#onExit(failure ?? new Error(`it exited with code ${code}`)))
    this.#port = port1.on('message', (batch: Report[]) => this.#receive(batch))
    this.#port.unref()
    this.#pulse(pulseIntervalMs(config.maxBlockedMs))
  }

  /** Turns true in an event of its own, so never between a grant and the creation of its lease. */
  get hasExited(): boolean {
    return this.#hasExited
  }

  /** Starts the renewals at once, because the work may block before the next tick. */
  keep(lease: KeptLease, target: ReportTarget): void {
    this.#leases.set(lease.held.owner, target)
    if (this.#haveLeasesEnded) this.#receive([sessionEnded(lease.held.owner)])
    else this.post({ type: 'keep', ...lease })
  }

  forget(owner: string): void {
    this.#leases.delete(owner)
    this.post({ type: 'stop', owner })
  }

  unref(): void {
    this.#worker.unref()
  }

  nextId(): number {
    return ++this.#lastId
  }

  post(request: Request): void {
    this.#shared.publishClock(this.#environment)
    this.#unposted.push(request)
    // A release and its successor's attempt travel in one message, so that the store receives them in one tick.
    if (request.type === 'call' && 'hasSuccessor' in request.options) void Promise.resolve().then(() => this.#flush())
    else this.#flush()
  }

  #passSettings(): void {
    const changes = this.#settings.changes()
    if (changes) this.post({ type: 'inherited', changes })
  }

  #flush(): void {
    if (this.#unposted.length > 0) this.#port.postMessage(this.#unposted.splice(0))
  }

  ask(question: Question, id = this.nextId()): Promise<unknown> {
    return new Promise((resolve, reject) => {
      if (this.#hasExited) throw new StoreError('the heartbeat thread has stopped', 'none')
      this.#passSettings()
      this.post({ ...question, id })
      this.#pending.set(id, { resolve, reject })
    })
  }

  /** Records the reports that have arrived, even while the event loop is blocked. Returns whether there were any. */
  poll(): boolean {
    if (this.#hasExited) return false
    const { isDead, batches } = this.#shared
    const hasNews = batches !== this.#batchesRead
    this.#batchesRead = batches
    if (hasNews) {
      for (let next = receiveMessageOnPort(this.#port); next; next = receiveMessageOnPort(this.#port))
        this.#receive(next.message)
    }
    // The worker's connections are closing, and some stores then free its leases at once.
    if (isDead && !this.#haveLeasesEnded) this.#endLeases()
    return hasNews
  }

  /** Runs the listeners of every lease for which a report was recorded. */
  deliverLeaseReports(): void {
    // A listener that checks a lease would otherwise recurse once for each report.
    if (this.#isDelivering) return
    this.#isDelivering = true
    try {
      for (let report = this.#leaseReports.shift(); report; report = this.#leaseReports.shift())
        this.#leases.get(report.owner)?.deliver(report)
    } finally {
      this.#isDelivering = false
    }
  }

  /** Closes the store and ends the worker. Keeps the process running until then. */
  async close(): Promise<void> {
    if (this.#hasExited) return
    this.#isClosing = true
    this.#worker.ref()
    try {
      await this.ask({ type: 'close' })
    } catch (error) {
      // A worker that has failed leaves nothing to close.
      if (!this.#hasExited) throw error
    } finally {
      await this.#worker.terminate()
    }
  }

  /** Ends a worker that does not answer. Its pending calls fail. */
  async terminate(): Promise<void> {
    this.#isClosing = true
    await this.#worker.terminate()
  }

  /** Only this timer counts as a sign of life. If checks of a lease did, `while (lease.held)` would never end. */
  #pulse(intervalMs: number): void {
    this.#shared.publishClock(this.#environment)
    this.#shared.pulse()
    this.#passSettings()
    this.#pulseTimer = this.#environment.clock.timer(intervalMs, () => this.#pulse(intervalMs))
  }

  #receive(batch: readonly Report[]): void {
    for (const report of batch) {
      if (!('owner' in report)) this.#otherReports.push(report)
      else if (report.isUnread && !this.#leases.has(report.owner)) this.unread.record(report)
      else {
        this.#leases.get(report.owner)?.record(report)
        this.#leaseReports.push(report)
      }
    }
    if (this.#isDeliveryScheduled) return
    this.#isDeliveryScheduled = true
    void Promise.resolve().then(() => this.#deliver())
  }

  #deliver(): void {
    this.#isDeliveryScheduled = false
    this.deliverLeaseReports()
    for (let report = this.#otherReports.shift(); report; report = this.#otherReports.shift()) {
      if (report.type === 'hint') this.hintListeners.get(report.id)?.()
      else if ('id' in report) {
        const pending = this.#pending.get(report.id)
        this.#pending.delete(report.id)
        if (report.type === 'reply') pending?.resolve(report.value)
        else pending?.reject(decodeError(report.error))
      } else this.#listener.onNotice(report)
    }
  }

  #endLeases(): void {
    this.#haveLeasesEnded = true
    this.#receive([...this.#leases.keys()].map(sessionEnded))
  }

  #onExit(cause: unknown): void {
    // A worker that runs out of memory cannot do this itself.
    this.#shared.markDead()
    this.poll()
    this.#hasExited = true
    this.#pulseTimer?.cancel()
    this.#port.close()
    // This includes calls whose reply is unread: a grant may have ended with the worker's connections.
    const error = new StoreError(`the heartbeat thread failed: ${errorMessage(cause)}`, 'unknown', { cause })
    for (const { reject } of this.#pending.values()) reject(error)
    this.#pending.clear()
    this.#deliver()
    if (this.#isClosing) return
    this.#listener.onFailure(cause)
    for (const onHint of [...this.hintListeners.values()]) onHint()
  }
}
