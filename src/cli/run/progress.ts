import { hostname } from 'node:os'
import type { LeaseEvent } from '../../core/events.js'
import { type Clock, systemEnvironment } from '../../runtime/environment.js'
import type { Holding } from '../../store.js'
import { errorMessage, stripLocation } from '../../util/error-message.js'
import { formatDuration } from '../../util/format-duration.js'
import { silenceOf } from '../../util/timeout-error.js'
import { describeHolding } from '../output/holdings.js'
import { isLive } from '../output/live-terminal.js'
import { flushMessages, say } from '../output/output.js'
import { isFile, revokeAdvice, type Target } from '../stores/target.js'
import { StatusLine } from './status-line.js'
import { type AttemptEvent, type Obstacle, Reminders, toObstacle, WaitState } from './wait-state.js'

/** The longest that a stalled terminal can delay the start of the command. */
const CLEAR_MS = 500

export interface ProgressOptions {
  readonly quiet: boolean
  /** 0 for a single attempt. */
  readonly waitMs: number
  readonly limit: number
  readonly side?: 'read' | 'write' | undefined
}

/** Names the store in a message. A file path comes with the host name, which mail from cron may not show. */
export const formatStore = (target: Target): string =>
  `store: ${target.location}${isFile(target) ? ` on ${hostname()}` : ''}`

/** Reports waiting and renewal problems on stderr, one line per change. On a terminal it also shows a status line. */
export class Progress {
  readonly #target: Target
  readonly #key: string
  readonly #inspect: () => Promise<Holding | null>
  readonly #options: ProgressOptions
  readonly #clock: Clock = systemEnvironment().clock
  readonly #startedAt = this.#clock.now()
  readonly #state = new WaitState()
  readonly #reminders = new Reminders(this.#startedAt)
  readonly #statusLine: StatusLine | null
  #obstacle: Obstacle | null = null
  #isWaiting = false
  #atRisk = false

  constructor(target: Target, key: string, inspect: () => Promise<Holding | null>, options: ProgressOptions) {
    this.#target = target
    this.#key = key
    this.#inspect = inspect
    this.#options = options
    const live = !options.quiet && options.waitMs > 0 && isLive(process.env)
    this.#statusLine = live ? new StatusLine(key, inspect, options.waitMs, this.#clock) : null
  }

  /** Why the last renewal failed, or `null` if it succeeded. */
  renewalError: unknown = null

  /** Called after each successful renewal. */
  onRenewed: () => void = () => {}

  observe(event: LeaseEvent): void {
    if (event.type === 'attempt') this.#onAttempt(event)
    else if (event.type === 'acquired') this.#onAcquired(event.waitedMs)
    else if (event.type === 'at-risk') this.#onAtRisk(event.error, event.remainingMs)
    else if (event.type === 'renewed') this.#onRenewed()
    else if (event.type === 'released') this.#onReleased(event.error)
  }

  /** Discards pending holder lookups and clears the status line before the command takes over the terminal. */
  async endWait(): Promise<void> {
    this.#obstacle = null
    if (!this.#statusLine) return
    this.#statusLine.close()
    await flushMessages(CLEAR_MS)
  }

  /** Reports that a signal cancelled the wait. */
  interrupted(signal: string, hasCommand: boolean): void {
    if (this.#options.quiet) return
    const waited = formatDuration(this.#clock.now() - this.#startedAt)
    const effect = hasCommand ? '; the command was not started' : ''
    say(`${signal} interrupted the wait for ${this.#name} after ${waited}${effect}`)
  }

  /** Reports that the command has succeeded, but the first write of its slot has failed. */
  rewritingSlot(error: unknown): void {
    if (!this.#options.quiet)
      say(`the command succeeded, and holdfast keeps trying to record that: ${errorMessage(error)}`)
  }

  #onAttempt(event: AttemptEvent): void {
    if (this.#options.quiet || (this.#options.waitMs === 0 && !event.waitOut)) return
    const now = this.#clock.now()
    this.#obstacle = toObstacle(event)
    if (this.#obstacle) this.#statusLine?.update(this.#obstacle)
    const change = this.#state.changed(event, now)
    if (change) this.#reportChange(change.current, change.previous)
    else if (this.#obstacle && !this.#statusLine && this.#reminders.due(now)) this.#remind(this.#obstacle, now)
  }

  #reportChange(current: Obstacle, previous: Obstacle | null): void {
    const { location } = this.#target
    if (previous?.kind === 'unavailable') say(`${location} is available again`)
    if (current.kind === 'unavailable')
      return say(
        `${location} is unavailable (${stripLocation(current.error, location)}); still trying to acquire ${this.#name}`,
      )
    if (current.kind === 'not-ready') {
      this.#isWaiting = true
      return say(
        `${location} is not ready to grant ${this.#name}${formatDelay(current.retryAfterMs)}: ${current.why}; ` +
          `waiting${current.waitOut ? '' : this.#upTo}`,
      )
    }
    // On a terminal, the status line shows later holders.
    if (this.#isWaiting && this.#statusLine && previous?.kind === 'held') return
    void this.#reportHolder(current, this.#isWaiting ? 'still waiting' : 'waiting')
    this.#isWaiting = true
  }

  #remind(obstacle: Obstacle, now: number): void {
    const still = `still waiting after ${formatDuration(now - this.#startedAt)}`
    if (obstacle.kind === 'held') void this.#reportHolder(obstacle, still)
    else say(`${this.#target.location} is ${obstacle.kind === 'not-ready' ? 'not ready' : 'unavailable'}; ${still}`)
  }

  async #reportHolder(held: Obstacle & { readonly kind: 'held' }, waiting: string): Promise<void> {
    const { limit, side } = this.#options
    if (limit > 1)
      return say(
        `all ${limit} permits of ${this.#name} are taken; ${waiting}${this.#upTo} (${formatStore(this.#target)})`,
      )
    const { holder } = held
    const by = holder === undefined ? '' : ` by ${holder}`
    // A writer that waits for readers holds the key itself, so a lookup would name the wrong process.
    if (side)
      return say(
        `${this.#name} is held${by}; ${waiting}${this.#upTo} to ${side} (${formatStore(this.#target)})` +
          (nestedCallHint(this.#key) ?? ''),
      )
    const holding = await this.#inspect().catch(() => null)
    // Skip the message if the wait ended or the holder changed during the lookup.
    if (this.#obstacle?.kind !== 'held' || this.#obstacle.holder !== holder) return
    const status = holding ? describeHolding(holding) : `${this.#name} is held${by}`
    const isRevocable = holding === null || (holding.state === 'held' && !holding.isForeign)
    const revokeHint = isRevocable ? `; ${revokeAdvice(this.#target, this.#key)}` : ''
    say(`${status}; ${waiting}${this.#upTo} (${formatStore(this.#target)})${nestedCallHint(this.#key) ?? revokeHint}`)
  }

  #onAcquired(waitedMs: number): void {
    if (this.#isWaiting) say(`acquired ${this.#name} after ${formatDuration(waitedMs)}`)
  }

  #onAtRisk(error: unknown, remainingMs: number): void {
    this.renewalError = error
    if (this.#atRisk || this.#options.quiet) return
    this.#atRisk = true
    say(
      `could not renew the lease on ${this.#name} (${errorMessage(error)}); ` +
        `retrying until it expires in ${formatDuration(remainingMs)}`,
    )
  }

  #onRenewed(): void {
    this.renewalError = null
    this.onRenewed()
    if (!this.#atRisk) return
    this.#atRisk = false
    say(`renewed the lease on ${this.#name}; it is no longer at risk`)
  }

  /** With a short TTL, the cause of a timeout, such as a locked table, may become known only during the release. */
  #onReleased(error: unknown): void {
    if (silenceOf(this.renewalError) === 'unexplained' && silenceOf(error) === 'explained') this.renewalError = error
  }

  get #name(): string {
    return JSON.stringify(this.#key)
  }

  get #upTo(): string {
    const { waitMs } = this.#options
    return waitMs === Number.POSITIVE_INFINITY ? '' : ` up to ${formatDuration(waitMs)}`
  }
}

/** A shorter delay would be over before the user has read the message. */
const MIN_REPORTED_DELAY_MS = 1_000

const formatDelay = (ms: number): string => (ms < MIN_REPORTED_DELAY_MS ? '' : ` for another ${formatDuration(ms)}`)

/** Waiting for the key or revoking it is the wrong advice for a command under that key. A hook has no lease. */
export const nestedCallHint = (key: string): string | undefined =>
  process.env.HOLDFAST_KEY === key && !process.env.HOLDFAST_OUTCOME
    ? '; the holdfast that started this command holds a key with this name, and leases are not reentrant, ' +
      'so remove the inner call'
    : undefined
