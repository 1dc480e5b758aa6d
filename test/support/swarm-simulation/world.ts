/** Plays a plan: the calls and faults, the shutdown of every client, and an audit by a new one. */

import { virtualEnvironment } from '../../../lab/simulation/index.js'
import type { Holding, JobStatus, Leases } from '../../../src/index.js'
import { Client, type Defect, type Trace } from './client.js'
import { Deployment, WALL_START_MS } from './deployment.js'
import { type Action, allActions, type Fault, type Options, type Plan } from './plan.js'
import { CANCELLED, type Call, type Hold, Tally, WorkError } from './records.js'

/** No plan needs this many TTLs. */
const LIMIT_TTLS = 40
const DOCUMENTED_ERRORS = /^ERR_LEASE_(HELD|LOST|UNAVAILABLE|NOT_READY|NO_JOB|CLOSED)$/

export class World {
  readonly plan: Plan
  readonly defect: Defect
  readonly trace: Trace | undefined
  readonly deployment: Deployment
  readonly clients: readonly Client[]
  readonly calls: Call[] = []
  readonly holds: Hold[] = []
  readonly tally = new Tally()
  readonly warnings = new Set<string>()
  /** Set if the plan has no fault. */
  readonly isCalm: boolean
  readonly roundTripMs: number
  /** What the audit found in the store. */
  readonly left: { readonly at: number; readonly holding: Holding }[] = []
  /** By namespace and key. */
  readonly histories = new Map<string, JobStatus | null>()
  readonly #root
  readonly #pending = new Set<{ readonly client: Client }>()
  #onIdle: (() => void) | undefined

  constructor(plan: Plan, defect: Defect = {}, log?: (at: number, ...entry: Parameters<Trace>) => void) {
    this.plan = plan
    this.defect = defect
    this.trace = log && ((...entry) => log(this.now, ...entry))
    this.isCalm = plan.faults.length === 0
    this.roundTripMs = 2 * plan.delayMs[1]
    this.#root = virtualEnvironment(plan.seed)
    this.deployment = new Deployment(plan, this.#root)
    this.clients = plan.clients.map((client, index) => new Client(this, index, client))
  }

  get now(): number {
    return this.#root.scheduler.now
  }

  machine(name: string, rate: number) {
    return this.#root.machine(name, { rate, wallMs: WALL_START_MS + this.now })
  }

  /** Returns the options as the product receives them. */
  pass(where: string, options: Options = {}): Options {
    return this.defect.options?.(where, options) ?? options
  }

  has(kind: Fault['kind']): boolean {
    return this.plan.faults.some((fault) => fault.kind === kind)
  }

  /** Returns whether the plan revokes one of the call's keys. */
  revokes({ action }: Call): boolean {
    return this.plan.actions.some(({ pattern, keys }) => pattern === 'revoke' && action.keys.includes(keys[0]))
  }

  checkError(call: Call, error: Error & { code?: string }): void {
    const isKnown = error instanceof WorkError || error === CANCELLED || DOCUMENTED_ERRORS.test(error?.code ?? '')
    this.tally.expect('errors', call, isKnown, () => `it failed with ${error?.stack ?? error}`)
  }

  async play(start: (world: World, action: Action) => void): Promise<void> {
    const { plan, clients } = this
    for (const fault of plan.faults) this.#root.scheduler.at(fault.at, () => this.#inject(fault))
    for (const action of plan.actions) start(this, action)
    for (const client of clients) {
      const { close } = client.plan
      if (close) this.run(client, close.at, () => client.close(close.options))
    }
    // A client that is cut off for good may wait for ever, so only close() can end its calls.
    await this.#untilIdle((client) => !this.isIsolated(client))
    for (const client of clients) this.run(client, 0, () => client.close())
    await this.#untilIdle(() => true)
    await this.#audit()
  }

  isIsolated(client: Client): boolean {
    return this.plan.faults.some((fault) => fault.kind === 'isolated' && this.clients[fault.client] === client)
  }

  /** Runs a task of the client, which the simulation waits for. */
  run(client: Client, afterMs: number, task: () => Promise<void>): void {
    const entry = { client }
    this.#pending.add(entry)
    client.after(afterMs, async () => {
      await task()
      this.#pending.delete(entry)
      this.#onIdle?.()
    })
  }

  /** Gives up at the limit. The checks then name the calls that have not ended. */
  async #untilIdle(matters: (client: Client) => boolean): Promise<void> {
    const idle = new Promise<void>((resolve) => {
      const limit = this.#root.scheduler.at(this.now + LIMIT_TTLS * this.plan.ttlMs, resolve)
      this.#onIdle = () => {
        if (![...this.#pending].some(({ client }) => !client.isKilled && matters(client))) resolve(limit.cancel())
      }
      this.#onIdle()
    })
    await this.#root.runUntil(idle)
  }

  #inject(fault: Fault): void {
    const client = this.clients[fault.client]
    const { clock } = client.environment
    this.trace?.('fault', fault.kind, fault)
    // A reentrant client that never closed would slow down every later promise of this process.
    if (fault.kind === 'pause' || (fault.kind === 'kill' && client.plan.options.reentrant)) clock.pause(fault.forMs)
    else if (fault.kind === 'suspend') clock.suspend(fault.forMs)
    else if (fault.kind === 'kill') {
      client.isKilled = true
      clock.stop()
      this.#onIdle?.()
    } else this.deployment.inject(fault)
  }

  /** Lists the leases that are left, reads the histories, and acquires a key that the plan has used. */
  async #audit(): Promise<void> {
    const { plan } = this
    const healsAt = Math.max(this.now, ...plan.faults.map(({ at, forMs }) => at + forMs))
    const { longestLeaseMs } = this.deployment
    await this.#root.advance(this.isCalm ? 5 * this.roundTripMs : healsAt - this.now + longestLeaseMs + plan.ttlMs)
    const namespaces = new Set(plan.clients.map(({ options }) => options.namespace ?? 'default'))
    const jobs = new Set(allActions(plan).flatMap(({ pattern, keys }) => (/once|schedule/.test(pattern) ? keys : [])))
    const auditors: Leases[] = []
    const audit = async (namespace: string, index: number) => {
      const { leases } = new Client(this, plan.clients.length + index, { rate: 1, options: { namespace } })
      auditors.push(leases)
      const at = this.now
      for await (const holding of leases.list()) this.left.push({ at, holding })
      if (this.isCalm) for (const key of jobs) this.histories.set(`${namespace}/${key}`, await leases.history(key))
      else await leases.run(plan.actions[0].keys[0], { waitMs: 0 }, () => {})
    }
    const audits = Promise.all([...namespaces].map(audit)).finally(() =>
      Promise.all(auditors.map((each) => each.close())),
    )
    const error = await this.#root.runUntil(audits).then(
      () => undefined,
      (failure) => failure,
    )
    this.tally.expect('progress', 'audit', !error, () => `a new client failed after the faults: ${error}`)
    await this.#root.advance(2 * longestLeaseMs)
  }
}
