/** Reads and writes the pauses and triggers of jobs, and remembers them for the jobs that this process runs. */
import type { LeaseError } from '../../../errors.js'
import type { Clock } from '../../../runtime/environment.js'
import { errorMessage } from '../../../util/error-message.js'
import type { Settings } from '../../options.js'
import type { Companions } from '../companions.js'
import { MAX_RETAIN_MS } from '../slot-record.js'
import {
  activePause,
  type Control,
  controlRecord,
  encodeControl,
  isFromNewerVersion,
  NO_CONTROL,
  parseControl,
  tryParse,
} from './format.js'
import { Inbox } from './inbox.js'

/** It is called again if the write has to be repeated, and its effect may then already be there. */
export type ControlChange = (control: Control) => Partial<Omit<Control, 'order'>>

/** Returns whether `known` lacks the newest pause or trigger of `control`. */
function hasNews({ pauses, triggers }: Control, known: Control): boolean {
  const ids = [...known.pauses, ...known.triggers].map(({ id }) => id)
  return [pauses[0], triggers.at(-1)].some((each) => each && !ids.includes(each.id))
}

export class Controls {
  readonly inbox: Inbox
  readonly #companions: Companions
  readonly #settings: Settings
  readonly #clock: Clock
  /** Has only the jobs that somebody has paused or triggered. */
  readonly #known = new Map<string, Control>()

  constructor(companions: Companions, settings: Settings) {
    this.#companions = companions
    this.#settings = settings
    this.#clock = settings.environment.clock
    this.inbox = new Inbox(companions, this.#clock)
  }

  known(key: string): Control {
    return this.#known.get(key) ?? NO_CONTROL
  }

  async peek(key: string): Promise<Control> {
    return parseControl(key, await this.#companions.peek(controlRecord(key)))
  }

  /** Updates `known`. If the store has lost a pause, the job stays paused, and the pause is written again. */
  async load(key: string): Promise<void> {
    const control = await this.peek(key)
    const known = this.known(key)
    const isPaused = activePause(known, this.#clock.wall()) !== undefined
    // After a loss of data, the order starts again from an operator's clock, which can be behind the previous one's.
    if (control.order > known.order || (!isPaused && hasNews(control, known)))
      this.#known.set(key, this.#byOwnClock(control, known))
    else if (control.order < known.order && isPaused) {
      const restore: ControlChange = (stored) => (stored.order < known.order ? { pauses: known.pauses } : {})
      // The record may have a new trigger, which the replicas accept only once its order is restored.
      this.update(key, restore, known.order)
        .then(() => this.inbox.announce(key))
        .catch((error) => this.#warn(key, error))
    }
  }

  /** Like `load`, but falls back on what is known. */
  async refresh(key: string): Promise<Control> {
    await this.load(key).catch((error) => this.#warn(key, error))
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
    await this.#companions.rewrite(controlRecord(key), (values) => {
      const control = parseControl(key, values.filter(isIntact))
      const order = Math.max(control.order + 1, afterOrder + 1, Math.floor(this.#clock.wall()))
      return { value: encodeControl({ ...control, ...change(control), order }), retainMs: MAX_RETAIN_MS }
    })
  }

  #warn(key: string, error: unknown): void {
    if ((error as LeaseError).code === 'ERR_LEASE_CLOSED') return
    const state = activePause(this.known(key), this.#clock.wall()) ? 'stays paused' : 'is taken not to be paused'
    this.#settings.warn('HOLDFAST_PAUSE_UNKNOWN', `The job ${JSON.stringify(key)} ${state}: ${errorMessage(error)}`)
  }
}
