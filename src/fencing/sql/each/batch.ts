/** The loop of `guard.each()`. It knows no database: see {@link Steps}. */
import { deferred } from '../../../util/async.js'
import { quoteInput } from '../../../util/redact.js'
import * as check from '../../../util/validate.js'
import { checkStep, type GuardOnceResult, type Marker, type Step } from '../once/marker.js'
import { MAX_REMEMBERED } from '../once/runs.js'
import { unfinishedError } from '../once/unfinished.js'
import { type Commit, runItem } from './item.js'
import type { Found } from './lookup.js'
import { beforeReading, type Items, pagesOf } from './pages.js'
import { type EachOptions, type EachResult, type FailedStep, FailedStepsError, MAX_FAILURES } from './types.js'

/** What `each()` needs from a guard, for one call. */
export interface Steps<Write> {
  /** Throws if the call would wait for a transaction of its own caller. */
  assertFree?(): Promise<void>
  /** Leaves a connection to the source of the items, until the returned function is called. */
  reserveForSource?(): () => void
  /** Records the token. It waits for the transactions of earlier holders. */
  advance(): Promise<void>
  /** Looks up the markers that have these names. */
  find(names: readonly string[]): Promise<Found>
  /** Calls `onStart` once the token is accepted. */
  commit(marker: Marker, write: Write | undefined, onStart: () => void): Promise<GuardOnceResult<unknown>>
  prune(): Promise<void> | void
}

/** The members of a `Lease` or a group that a token from another process lacks. */
interface Holder {
  readonly signal?: AbortSignal
  assertHeld?(): void
  reportProgress?(progress: object): void
}

type Work<Item, Write> = (item: Item, commit: Commit<Write>) => unknown
type Entry<Item> = { readonly item: Item; readonly step: Step; readonly name: string } | FailedStep

const sizeOf = (items: object): number | undefined =>
  Array.isArray(items) ? items.length : items instanceof Set || items instanceof Map ? items.size : undefined

const duplicateError = (step: Step, isFromSameCall: boolean): Error =>
  new RangeError(
    `each: this run has already had the step ${quoteInput(String(step))}, so the item was left out. ` +
      (isFromSameCall
        ? 'Give each item its own step. Items are read ahead of their commits, so a query for pages must continue ' +
          'after the last ID, instead of asking again for the rows that are not done'
        : "If the run calls each() twice, give the steps different prefixes, as in step: (user) => 'mail:' + user.id"),
  )

export class Batch<Item, Write> {
  readonly #holder: Holder
  readonly #whole: Marker
  readonly #steps: Steps<Write>
  readonly #items: Items<Item>
  readonly #stepOf: (item: Item) => Step
  readonly #concurrency: number
  readonly #work: Work<Item, Write>
  /** The steps that the lease has seen in this run, and those of them that belong to this call. */
  readonly #seen: Set<string>
  readonly #own = new Set<string>()
  readonly #counts = { done: 0, skipped: 0, failed: 0 }
  readonly #failures: FailedStep[] = []
  #total: number | undefined
  #failedInARow = 0
  #gaveUp = false
  /** Set while the guard is known to be unable to write. */
  #fatal: { readonly error: unknown } | undefined
  #running = 0
  #onEnd = () => {}

  /** @param whole The marker of the run or the name, without a step. */
  constructor(
    holder: object,
    whole: Marker,
    steps: Steps<Write>,
    items: Items<Item>,
    options: EachOptions<Item>,
    work: Work<Item, Write>,
  ) {
    if (whole.time !== undefined && whole.step !== undefined)
      throw new TypeError('each: pass the run without a step, and name the steps with the option step')
    if (Object(items) !== items || !(Symbol.iterator in items || Symbol.asyncIterator in items))
      throw new TypeError(
        'each: items must be an array, an iterable or an async iterable, but got ' +
          (Object(items).then ? 'a promise or a query. Await it first' : check.describeValue(items)),
      )
    check.knownOptions('each', options, ['step', 'concurrency'])
    const { step, concurrency = 1 } = options
    check.callable('step', step)
    check.integer('concurrency', concurrency, [1, MAX_FAILURES])
    check.callable('work', work)
    this.#holder = holder
    this.#whole = whole
    this.#steps = steps
    this.#items = items
    this.#stepOf = step
    this.#concurrency = concurrency
    this.#work = work
    this.#seen = whole.batchSteps
    this.#total = sizeOf(items)
  }

  async run(): Promise<EachResult> {
    const counts = this.#counts
    // A cursor holds a connection, which may be from the guard's pool.
    const endReservation = Symbol.asyncIterator in this.#items ? this.#steps.reserveForSource?.() : undefined
    try {
      await this.#startAll()
        .finally(endReservation)
        .finally(() => this.#untilFewerThan(1))
      // The items have then probably failed for that reason.
      if (counts.failed > 0) this.#assertMayGoOn()
      await this.#steps.prune()
      if (counts.failed > 0) throw new FailedStepsError(this.#failures, counts, this.#gaveUp)
      return { done: counts.done, skipped: counts.skipped }
    } catch (error) {
      // The caller may try again under the same lease.
      for (const step of this.#own) this.#seen.delete(step)
      throw error
    }
  }

  readonly #assertMayGoOn = (): void => {
    if (this.#fatal) throw this.#fatal.error
    this.#holder.signal?.throwIfAborted()
    this.#holder.assertHeld?.()
  }

  async #startAll(): Promise<void> {
    await beforeReading(this.#items, async () => {
      this.#assertMayGoOn()
      await this.#steps.assertFree?.()
      await this.#steps.advance()
    })
    this.#report()
    let taken = 0
    for await (const page of pagesOf(this.#items, (item) => this.#identify(item), this.#assertMayGoOn)) {
      taken += page.length
      await this.#startPage(page)
      if (this.#gaveUp) return
    }
    this.#total = taken
    this.#report()
  }

  #identify(item: Item): Entry<Item> {
    try {
      const step = this.#stepOf.call(undefined, item)
      const text = checkStep(step)
      const name = this.#whole.nameOfStep(text)
      if (this.#seen.has(text)) return { step, error: duplicateError(step, this.#own.has(text)) }
      this.#seen.add(text)
      this.#own.add(text)
      return { item, step, name }
    } catch (error) {
      return { step: undefined, error }
    }
  }

  async #startPage(page: readonly Entry<Item>[]): Promise<void> {
    this.#assertMayGoOn()
    const names = page.flatMap((entry) => ('name' in entry ? entry.name : []))
    const found = names.length > 0 ? await this.#steps.find(names) : undefined
    for (const entry of page) {
      const state = 'name' in entry ? found?.get(entry.name) : undefined
      if (state === 'finished') {
        this.#count('skipped', entry)
        continue
      }
      if (this.#running >= this.#concurrency) await this.#untilFewerThan(this.#concurrency)
      this.#assertMayGoOn()
      this.#gaveUp = this.#failedInARow >= MAX_FAILURES
      if (this.#gaveUp) return
      if ('error' in entry) this.#count('failed', entry, entry.error)
      else if (state === 'unfinished') this.#count('failed', entry, unfinishedError(this.#whole.table, entry.name))
      else void this.#start(entry)
    }
  }

  async #start(entry: { readonly item: Item; readonly step: Step }): Promise<void> {
    this.#running++
    await runItem<Write>(
      (commit) => this.#work.call(undefined, entry.item, commit),
      (write) => this.#commit(entry.step, write),
    ).then(
      () => this.#count('done', entry),
      (error: unknown) => this.#count('failed', entry, error),
    )
    this.#running--
    this.#onEnd()
  }

  async #commit(step: Step, write: Write | undefined): Promise<GuardOnceResult<unknown>> {
    if (write !== undefined) check.callable('the argument of commit()', write)
    let hasStarted = false
    const fatal = this.#fatal
    try {
      const result = await this.#steps.commit(this.#whole.withStep(step), write, () => {
        hasStarted = true
      })
      // The function has repeated its commit until the database was back.
      if (this.#fatal === fatal) this.#fatal = undefined
      return result
    } catch (error) {
      // If the guard cannot write at all, further items would make outside calls that nothing records.
      if (!this.#fatal && (!hasStarted || Object(error).effect === 'unknown'))
        await this.#steps.advance().catch((cause: unknown) => {
          this.#fatal ??= { error: cause }
        })
      throw error
    }
  }

  async #untilFewerThan(limit: number): Promise<void> {
    while (this.#running >= limit) {
      const { promise, resolve } = deferred()
      this.#onEnd = resolve
      await promise
    }
  }

  #count(outcome: 'done' | 'skipped' | 'failed', entry: Pick<FailedStep, 'step'>, error?: unknown): void {
    const { step } = entry
    this.#counts[outcome]++
    // A skipped item ends a series too. Otherwise a retry would see only the failures, and never get past them.
    this.#failedInARow = outcome === 'failed' ? this.#failedInARow + 1 : 0
    if (outcome === 'failed' && this.#failures.length < MAX_FAILURES) this.#failures.push({ step, error })
    if (this.#seen.size > MAX_REMEMBERED && 'item' in entry && this.#own.delete(String(step)))
      this.#seen.delete(String(step))
    this.#report()
  }

  #report(): void {
    this.#holder.reportProgress?.({ ...this.#counts, total: this.#total })
  }
}
