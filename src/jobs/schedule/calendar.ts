/** Computes planned times. Croner runs no timers here. */
import { Cron, type CronPattern } from 'croner'
import { BoundedMap } from '../../util/bounded-map.js'
import { optionName } from '../../util/message-style.js'
import * as check from '../../util/validate.js'
import { dateFormatOf } from '../run/slot-plan.js'
import { CRONER_OPTIONS, otherMeaning, splitZone, toCronerPattern } from './expression.js'

/** Leaves room for several schedules in a history. */
const MAX_EXPRESSION_BYTES = 200
const MAX_PERIODS = 8
const MAX_SHARED = 256
const HALF_YEAR_MS = 182 * 86_400_000

const shared = new BoundedMap<string, Calendar>(MAX_SHARED)

/** Times are in milliseconds since the Unix epoch. */
export class Calendar {
  readonly cron: string
  readonly timeZone: string
  readonly #croner: Cron
  /** Recent planned times, each with its successor, because a computation in a time zone is slow. */
  #periods: readonly { readonly from: number; readonly to: number }[] = []
  readonly #hasDefaultZone: boolean
  #ambiguity: { readonly latest: number; readonly text: string } | undefined
  #hostZone: { readonly variable: string | undefined; readonly name: string | undefined } | undefined

  /** Like the constructor, but equal expressions share a calendar, and so compute each planned time once. */
  static of(cron: unknown, timeZone: unknown, wallMs: number): Calendar {
    check.text('cron', cron, MAX_EXPRESSION_BYTES)
    if (timeZone !== undefined) check.text('timeZone', timeZone, 64)
    const id = JSON.stringify([cron, timeZone])
    const calendar = shared.get(id) ?? new Calendar(cron, timeZone, wallMs)
    shared.set(id, calendar)
    // This remembers the current period.
    calendar.latest(wallMs)
    return calendar
  }

  /** `timeZone` defaults to the zone that the expression names, and otherwise to UTC. */
  constructor(cron: unknown, timeZone: unknown, wallMs: number) {
    check.text('cron', cron, MAX_EXPRESSION_BYTES)
    const { cron: expression, zone } = splitZone(cron)
    if (timeZone !== undefined) dateFormatOf(timeZone)
    this.cron = expression
    this.timeZone = zone ?? (timeZone as string | undefined) ?? 'UTC'
    this.#hasDefaultZone = (zone ?? timeZone) === undefined
    if (zone !== undefined) checkNamedZone(zone, timeZone)
    this.#croner = new Cron(toCronerPattern(expression), { ...CRONER_OPTIONS, timezone: this.timeZone })
    dropYearTable(this.#croner)
    if (!this.#croner.nextRun(new Date(wallMs)))
      throw new NoSuchDateError(`the cron expression "${this.cron}" never matches: its month has no such day of month`)
  }

  /** Returns the first planned time after `time`. */
  next(time: number): number {
    for (const { from, to } of this.#periods) if (time >= from && time < to) return to
    const next = this.#croner.nextRun(new Date(time))?.getTime() ?? Number.MAX_SAFE_INTEGER
    if (this.#periods.some(({ to }) => to === time)) this.#remember(time, next)
    return next
  }

  /** Returns the last planned time at or before `time`. */
  latest(time: number): number {
    for (const { from, to } of this.#periods) if (time >= from && time < to) return from
    // Croner excludes the second of the reference.
    const [previous] = this.#croner.previousRuns(1, new Date(Math.floor(time / 1000) * 1000 + 1000))
    const latest = previous?.getTime() ?? Number.MIN_SAFE_INTEGER
    this.#remember(latest, this.next(time))
    return latest
  }

  /** Returns a warning with the next three times, if another scheduler would compute other ones. */
  describeAmbiguity(wallMs: number): string | undefined {
    const meaning = otherMeaning(this.cron)
    if (meaning === undefined) return undefined
    const latest = this.latest(wallMs)
    if (this.#ambiguity?.latest === latest) return this.#ambiguity.text
    const format = new Intl.DateTimeFormat('en-GB', { timeZone: this.timeZone, dateStyle: 'full', timeStyle: 'medium' })
    const times = this.#croner.nextRuns(3, new Date(wallMs)).map((time) => format.format(time))
    const text =
      `The cron expression "${this.cron}" means something else in another scheduler. ` +
      `Its next times in ${this.timeZone} are ${times.join('; ')}. ${meaning}.`
    this.#ambiguity = { latest, text }
    return text
  }

  /** Returns the host's zone if no zone was given, and the expression would have other times in the host's. */
  ignoredHostZone(wallMs: number): string | undefined {
    if (!this.#hasDefaultZone) return undefined
    const variable = process.env.TZ
    if (this.#hostZone && this.#hostZone.variable === variable) return this.#hostZone.name
    // The zone is undefined or unknown if TZ is not an IANA name.
    const name: string | undefined = new Intl.DateTimeFormat().resolvedOptions().timeZone
    this.#hostZone = { variable, name: name && name !== 'UTC' && this.#differsIn(name, wallMs) ? name : undefined }
    return this.#hostZone.name
  }

  #differsIn(zone: string, wallMs: number): boolean {
    try {
      const other = new Calendar(this.cron, zone, wallMs)
      // A zone such as London agrees with UTC for half of the year.
      return [wallMs, wallMs + HALF_YEAR_MS].some((time) => this.next(time) !== other.next(time))
    } catch {
      return false
    }
  }

  #remember(from: number, to: number): void {
    this.#periods = [{ from, to }, ...this.#periods.slice(0, MAX_PERIODS - 1)]
  }
}

/** Croner keeps 80 kB of flags for the years of each pattern, but does not read them if every year matches. */
function dropYearTable(croner: Cron): void {
  const pattern = (croner as unknown as { _states?: { pattern?: CronPattern } })._states?.pattern
  if (pattern?.starYear) pattern.year = []
}

function checkNamedZone(zone: string, option: unknown): void {
  const subject = `the cron expression names the zone ${JSON.stringify(zone)}`
  if (option !== undefined && option !== zone)
    throw new RangeError(`${subject}, but ${optionName('timeZone')} is ${JSON.stringify(option)}; remove one of them`)
  try {
    dateFormatOf(zone)
  } catch {
    throw new RangeError(`${subject}, which is not an IANA name such as Europe/Berlin`)
  }
}

/** The expression names only dates that do not exist. */
export class NoSuchDateError extends RangeError {}
