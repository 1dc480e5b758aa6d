import { subscribeToHints } from '../../../core/hints.js'
import { Registry } from '../../../core/registry.js'
import { LeaseRenewer } from '../../../core/renewer.js'
import { type MonitoredOptions, TtlMonitor } from '../../../core/ttl-monitor.js'
import type { Environment, Timer } from '../../../runtime/environment.js'
import type { HeldRef, LossReason, Store, Watch } from '../../../store.js'
import { type BatchedTimer, toleranceOf } from '../../../util/timer-batches.js'
import { StoreWarnings } from '../../../util/warnings.js'
import { encodeError } from '../errors.js'
import type { GrantPolicy, KeptLease, LeaseCommand, Report } from '../protocol.js'

/** Where the store allows it, watches start this late, so that short leases need none. */
const WATCH_DELAY_MS = 40
/** The application enforces the limit exactly. It may lift the limit just after the grant, which takes a message. */
const MAX_HOLD_GRACE_MS = 100

interface Kept {
  readonly renewer: LeaseRenewer
  isUnread: boolean
  /** When the grant or the latest successful renewal was requested. */
  renewedAt: number
  watchTimer?: BatchedTimer
  watch?: Watch | undefined
  maxHoldTimer?: Timer
  isStopped?: true
  loss?: LossReason
  group?: Group
}

/** The parts of one composite lease. */
interface Group {
  readonly id: string
  readonly owners: Set<string>
  loss?: LossReason
}

/** Renews and watches the application's leases, and reports what happens to them. */
export class Keeper {
  readonly #store: Store
  readonly #environment: Environment
  readonly #report: (report: Report) => void
  readonly #registry: Registry<never>
  readonly #monitor: TtlMonitor
  readonly #warnings = new StoreWarnings()
  /** By owner token. */
  readonly #leases = new Map<string, Kept>()
  /** The timers that start the renewals of unread grants, by owner token. */
  readonly #unread = new Map<string, BatchedTimer>()
  readonly #groups = new Map<string, Group>()
  #hadBacklog = false

  constructor(store: Store, environment: Environment, report: (report: Report) => void) {
    this.#store = store
    this.#environment = environment
    this.#report = report
    this.#registry = new Registry(store, environment.clock)
    // A pause of this thread is not caused by the application's work.
    this.#monitor = new TtlMonitor(store, () => '')
    this.#warnings.subscribe((warning) => report({ type: 'warning', warning }))
  }

  execute(command: LeaseCommand): void {
    if (command.type === 'keep') this.#onRead(command)
    else if (command.type === 'drop-unread') this.dropUnread(command.owner)
    else if (command.type === 'stop') this.#stop(command.owner)
    else if (command.type === 'join') this.#join(command.owner, command.group)
    else if (command.type === 'set-life') this.#leases.get(command.owner)?.renewer.setLife(command.life)
    else if (command.type === 'set-max-hold') this.#setMaxHold(command.owner, command.until)
    else this.#dispose(command.owner)
  }

  /** Renews a grant if the application has not read it when its first renewal is due. */
  keepUnread(held: HeldRef, { maxHoldMs, ...policy }: GrantPolicy, grant: { sentAt: number; ttlMs: number }): void {
    const { owner } = held
    // A request and its retry can both be granted.
    if (this.#leases.has(owner) || this.#unread.has(owner)) return
    const onTimer = () => {
      const receivedAt = this.#environment.clock.now()
      this.#keep({ held, policy: { ...policy, heartbeat: true }, grant: { ...grant, receivedAt } }, true)
      // This is no loss, because the limit of a group begins only when it has all its keys.
      if (maxHoldMs !== undefined) this.#setMaxHold(owner, grant.sentAt + maxHoldMs, () => this.#stop(owner))
    }
    const delayMs = Math.min(policy.renewEveryMs, grant.ttlMs / 3)
    const timer = this.#registry.backgroundTimers.add({ onTimer }, grant.sentAt + delayMs, toleranceOf(delayMs))
    this.#unread.set(owner, timer)
  }

  /** Has no effect on a grant that has become a lease. */
  dropUnread(owner: string): void {
    this.#unread.get(owner)?.remove()
    if (!this.#unread.delete(owner)) return
    this.#stop(owner)
    this.#dispose(owner)
  }

  /** Continues from the renewals of the unread grant, if there were any. */
  #onRead({ held, policy, grant }: KeptLease): void {
    const kept = this.#leases.get(held.owner)
    // A new renewer would not know of a renewal in flight, which a release must follow.
    if (kept && !kept.isStopped && policy.heartbeat) {
      kept.isUnread = false
      kept.maxHoldTimer?.cancel()
      this.#unread.delete(held.owner)
      return
    }
    const { renewedAt = grant.sentAt, loss } = kept ?? {}
    this.dropUnread(held.owner)
    this.#keep({ held, policy, grant: { ...grant, sentAt: Math.max(grant.sentAt, renewedAt) } }, false)
    if (loss) this.#lose(held.owner, loss)
  }

  async renew(owner: string): Promise<void> {
    const error = await this.#leases.get(owner)?.renewer.renew()
    if (error) throw error
  }

  /** Returns the renewal that a release must follow, if there is one. */
  lastRenewal(owner: string): Promise<unknown> | null {
    return this.#leases.get(owner)?.renewer.waitForRenewal() ?? null
  }

  /** Makes the application hold back its acquisitions while renewals are queued. Repeats for as long as they are. */
  reportBacklog(isRepeat = true): void {
    const hasBacklog = this.#registry.dispatcher.renewals.queue.size > 0
    if (hasBacklog !== this.#hadBacklog || (hasBacklog && isRepeat)) this.#report({ type: 'backlog', hasBacklog })
    this.#hadBacklog = hasBacklog
  }

  #keep({ held, policy, grant }: KeptLease, isUnread: boolean): void {
    const { owner, lockDelayMs } = held
    const { clock } = this.#environment
    const options: MonitoredOptions = {
      ...policy,
      lockDelayMs,
      environment: this.#environment,
      warn: this.#warnings.warn,
    }
    const events = {
      onRenewed: (latencyMs: number, at: number) => {
        const { isUnread } = kept
        this.#report({ type: 'renewed', owner, isUnread, deadline: renewer.deadline, latencyMs, at })
        this.#monitor.checkPauses(options, grant.ttlMs, kept.renewedAt)
        this.#monitor.checkLatency(options, grant.ttlMs, latencyMs, at)
        kept.renewedAt = at - latencyMs
        this.reportBacklog(false)
      },
      onAtRisk: (error: unknown) => {
        const remainingMs = Math.max(renewer.deadline - clock.now(), 0)
        this.#report({ type: 'at-risk', owner, isUnread: kept.isUnread, error: encodeError(error), remainingMs })
      },
      onLost: (reason: LossReason) => {
        this.#lose(owner, reason)
        this.#monitor.checkPauses(options, grant.ttlMs, kept.renewedAt)
      },
    }
    const renewer: LeaseRenewer = new LeaseRenewer(this.#registry, held, policy, grant, events, false)
    const kept: Kept = { renewer, isUnread, renewedAt: grant.sentAt }
    this.#leases.set(owner, kept)
    if (!policy.heartbeat) return
    const onTimer = () => {
      kept.watch = subscribeToHints(this.#store, held, () => renewer.onHint())
    }
    if (this.#store.tuning?.replaysHints)
      kept.watchTimer = this.#registry.backgroundTimers.add(
        { onTimer },
        clock.now() + WATCH_DELAY_MS,
        WATCH_DELAY_MS / 4,
      )
    else onTimer()
  }

  #setMaxHold(owner: string, until: number | undefined, end = () => this.#lose(owner, 'max-hold')): void {
    const kept = this.#leases.get(owner)
    kept?.maxHoldTimer?.cancel()
    if (!kept || until === undefined) return
    const { clock } = this.#environment
    const delayMs = Math.max(until - clock.now(), 0) + MAX_HOLD_GRACE_MS
    kept.maxHoldTimer = clock.timer(delayMs, end, { prompt: true })
  }

  #join(owner: string, id: string): void {
    const kept = this.#leases.get(owner)
    if (!kept) return
    kept.group = this.#groups.getOrInsertComputed(id, () => ({ id, owners: new Set() }))
    kept.group.owners.add(owner)
    if (kept.group.loss) this.#lose(owner, kept.group.loss)
    else if (kept.loss) this.#loseGroup(kept.group, kept.loss)
  }

  #lose(owner: string, reason: LossReason): void {
    const kept = this.#leases.get(owner)
    if (!kept || kept.isStopped) return
    kept.loss = reason
    this.#report({ type: 'lost', owner, isUnread: kept.isUnread, reason })
    this.#stop(owner)
    if (kept.group) this.#loseGroup(kept.group, reason)
  }

  /** The application would end the other parts, but it may be blocked. */
  #loseGroup(group: Group, reason: LossReason): void {
    if (group.loss) return
    group.loss = reason
    for (const owner of group.owners) this.#lose(owner, reason)
  }

  #stop(owner: string): void {
    const kept = this.#leases.get(owner)
    if (!kept) return
    kept.isStopped = true
    kept.renewer.stop()
    kept.watchTimer?.remove()
    kept.watch?.close()
    kept.watch = undefined
    kept.maxHoldTimer?.cancel()
  }

  #dispose(owner: string): void {
    const { renewer, group } = this.#leases.get(owner) ?? {}
    renewer?.dispose()
    if (group?.owners.delete(owner) && group.owners.size === 0) this.#groups.delete(group.id)
    this.#leases.delete(owner)
  }
}
