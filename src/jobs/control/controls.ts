/** Reads and writes the pauses and triggers of jobs, and remembers them for the jobs that this process runs. */

import type { Settings } from '../../core/options.js'
import type { LeaseError } from '../../errors.js'
import { type Clock, sleep } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { backoff } from '../../util/backoff.js'
import { shortFormOf, shortMessage } from '../../util/short-form.js'
import type { SideRecords } from '../side-records.js'
import { MAX_RETAIN_MS } from '../slot-record.js'
import {
  activePause,
  type Control,
  controlRecord,
  encodeControl,
  isFromNewerVersion,
  keepWithdrawals,
  MAX_PAUSES,
  mergeTriggers,
  NO_CONTROL,
  parseControl,
  tryParse,
} from './format.js'
import { Inbox } from './inbox.js'

const RESTORE_RETRY = { baseMs: 1_000, capMs: 10_000 }
/** A run that is shorter than this sends no request to look for a stop. */
const FOLLOW_AFTER_MS = 4_000

/** It is called again if the write has to be repeated, and its effect may then already be there. */
export type ControlChange = (control: Control) => Changes | Promise<Changes>
/** `order` is a minimum. */
type Changes = Partial<Control>

/** Returns whether `known` lacks the newest pause, trigger, withdrawal or stop of `control`. */
function hasNews(control: Control, known: Control): boolean {
  const { pauses, triggers, stop } = control
  if (stop && stop.startedAt > (known.stop?.startedAt ?? 0)) return true
  if (hasLostWithdrawal(known, control)) return true
  const [pause, trigger] = [pauses[0], triggers.at(-1)]
  if (trigger && !known.triggers.some(({ id }) => id === trigger.id)) return true
  return (
    !!pause && !known.pauses.some(({ id, repeatedAt = 0 }) => id === pause.id && repeatedAt >= (pause.repeatedAt ?? 0))
  )
}

/** Returns whether the store has gone back to before a pause or a resume that this process has seen. */
function hasLostChange(stored: Control, known: Control, wallMs: number): boolean {
  const isOlder = stored.order < known.order
  if (activePause(known, wallMs)) return isOlder
  const pause = activePause(stored, wallMs)
  if (!pause) return false
  const ended = known.pauses.find(({ id }) => id === pause.id)
  if (!ended) return isOlder && pause.from < (known.pauses[MAX_PAUSES - 1]?.from ?? 0)
  if ((pause.repeatedAt ?? 0) > (ended.repeatedAt ?? 0)) return false
  // A trigger raises the order of the old record.
  return isOlder || (!!ended.resumedAt && pause.by === ended.by && hasNews({ ...stored, pauses: [] }, known))
}

const hasLostWithdrawal = (stored: Control, known: Control): boolean =>
  keepWithdrawals(stored, known).some(({ withdrawn }, index) => withdrawn && !stored.triggers[index]?.withdrawn)

export class Controls {
  readonly inbox: Inbox
  readonly #sideRecords: SideRecords
  readonly #settings: Settings
  readonly #clock: Clock
  readonly #closing: Cancellation
  /** Has only the jobs that somebody has paused or triggered. */
  readonly #known = new Map<string, Control>()
  readonly #restoring = new Set<string>()
  readonly #followers = new Map<string, () => void>()

  constructor(sideRecords: SideRecords, settings: Settings, closing: Cancellation) {
    this.#sideRecords = sideRecords
    this.#settings = settings
    this.#clock = settings.environment.clock
    this.#closing = closing
    this.inbox = new Inbox(sideRecords, this.#clock, closing)
  }

  known(key: string): Control {
    return this.#known.get(key) ?? NO_CONTROL
  }

  async peek(key: string, sinceGrantTo?: string): Promise<Control> {
    return parseControl(key, await this.#sideRecords.peek(controlRecord(key), sinceGrantTo))
  }

  /** Updates `known`. A pause or a resume that the store has lost stays in force, and is written again. */
  async load(key: string, sinceGrantTo?: string): Promise<void> {
    const control = await this.peek(key, sinceGrantTo)
    const [known, wallMs] = [this.known(key), this.#clock.wall()]
    if (hasLostChange(control, known, wallMs)) return void this.#restore(key)
    if (hasLostWithdrawal(control, known)) void this.#restore(key)
    // After a loss of data, the order starts again from an operator's clock, which can be behind the previous one's.
    if (control.order <= known.order && (activePause(known, wallMs) || !hasNews(control, known))) return
    // A lost trigger is not written again, because it may have run and lost its slot too.
    const triggers = mergeTriggers(control, known, wallMs)
    this.#known.set(key, this.#byOwnClock({ ...control, triggers }, known))
    this.#followers.get(key)?.()
  }

  /** Keeps `known` current during a run, and reports each change. Returns a function that stops. */
  follow(key: string, onChange: () => void): () => void {
    let unwatch: (() => void) | undefined
    const timer = this.#clock.timer(FOLLOW_AFTER_MS, () => {
      unwatch = this.inbox.watch(key, () => this.load(key))
    })
    this.#followers.set(key, onChange)
    return () => {
      timer.cancel()
      unwatch?.()
      if (this.#followers.get(key) === onChange) this.#followers.delete(key)
    }
  }

  /** Keeps trying, because a store that has lost data usually grants no lease for a while. */
  async #restore(key: string): Promise<void> {
    if (this.#restoring.has(key)) return
    this.#restoring.add(key)
    const change: ControlChange = (stored) => {
      const known = this.known(key)
      const { pauses, resume } = hasLostChange(stored, known, this.#clock.wall()) ? known : stored
      return { pauses, resume, triggers: keepWithdrawals(stored, known) }
    }
    for (let tries = 0; !this.#closing.aborted; tries++) {
      try {
        await this.update(key, change, this.known(key).order)
        // The record may have a new trigger, which the replicas accept only once its order is restored.
        await this.inbox.announce(key)
        break
      } catch (error) {
        this.#warn(key, error)
        if ((error as LeaseError).code === 'ERR_LEASE_BAD_RECORD') break
      }
      const pauseMs = backoff(tries, this.#settings.environment.random.next(), RESTORE_RETRY)
      await sleep(this.#clock, pauseMs, { signal: this.#closing })
    }
    this.#restoring.delete(key)
  }

  /** Like `load`, but falls back on what is known. */
  async refresh(key: string, sinceGrantTo?: string): Promise<Control> {
    await this.load(key, sinceGrantTo).catch((error) => this.#warn(key, error))
    return this.known(key)
  }

  /** A pause or a resume has happened by the time that this process sees it, whatever the operator's clock said. */
  #byOwnClock(control: Control, known: Control): Control {
    const seenAt = Math.floor(this.#clock.wall())
    const pauses = control.pauses.map((pause) => {
      const earlier = known.pauses.find(({ id }) => id === pause.id)
      const resumedAt = pause.resumedAt && Math.min(pause.resumedAt, earlier?.resumedAt ?? seenAt)
      return { ...pause, from: Math.min(pause.from, earlier?.from ?? seenAt), resumedAt }
    })
    return { ...control, pauses }
  }

  /** Also replaces a damaged record. It is kept for good, so that its absence can only mean that it was lost. */
  async update(key: string, change: ControlChange, afterOrder = 0): Promise<void> {
    const isIntact = (value: string) => tryParse(value) !== null || isFromNewerVersion(value)
    await this.#sideRecords.rewrite(controlRecord(key), async (values) => {
      const control = parseControl(key, values.filter(isIntact))
      const changes = await change(control)
      const order = Math.max(control.order + 1, afterOrder + 1, changes.order ?? 0, Math.floor(this.#clock.wall()))
      return { value: encodeControl({ ...control, ...changes, order }), retainMs: MAX_RETAIN_MS }
    })
  }

  #warn(key: string, error: unknown): void {
    if ((error as LeaseError).code === 'ERR_LEASE_CLOSED') return
    const state = activePause(this.known(key), this.#clock.wall()) ? 'stays paused' : 'may still start'
    const message =
      `Could not read whether the job ${JSON.stringify(key)} is paused, ` + `so it ${state}: ${shortMessage(error)}`
    this.#settings.warn('HOLDFAST_PAUSE_UNKNOWN', message, shortFormOf(error))
  }
}
