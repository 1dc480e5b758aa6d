/** Keeps the application's list of keys current, and survives its wrong answers. */
import type { Clock } from '../../runtime/environment.js'
import { HASHED_PREFIX } from '../../util/derived-keys.js'
import { errorMessage } from '../../util/error-message.js'
import { formatDuration } from '../../util/format-duration.js'
import * as check from '../../util/validate.js'
import { MAX_KEYS } from './roster-format.js'

/** The keys of `distribute()`, or a function that returns the current ones. */
export type KeySource = Iterable<string> | (() => Iterable<string> | PromiseLike<Iterable<string>>)

/** A function that has not answered within this time is reported, and called again. */
export const PATIENCE_MS = 30_000
/** After an error or a first empty answer, the function is called again within this time, whatever `refreshMs` is. */
const RETRY_MS = 10_000

interface Settings {
  readonly name: string
  readonly clock: Clock
  readonly refreshMs: number
  onChange(added: ReadonlySet<string>): void
  onError(error: unknown): void
}

export function checkKeyPart(what: string, value: unknown, maxBytes: number): asserts value is string {
  check.text(what, value, maxBytes)
  if (value.includes(HASHED_PREFIX)) throw new RangeError(`${what} must not contain the reserved "${HASHED_PREFIX}"`)
}

export class KeyList {
  /** `undefined` until the first answer. */
  keys: ReadonlySet<string> | undefined
  dueAt = Number.NEGATIVE_INFINITY
  /** Set from a call of the function until the next answer. */
  waitingSince: number | undefined
  readonly #source: () => unknown
  readonly #settings: Settings
  /** The requests are numbered, so that a late answer cannot replace a newer one. */
  #asked = 0
  #answered = 0
  #emptySince: number | undefined

  /** @throws if `source` is neither a function nor a usable list. */
  constructor(source: KeySource, settings: Settings) {
    this.#settings = settings
    const fixed = typeof source === 'function' ? undefined : this.#parse(source).given
    this.#source = () => (typeof source === 'function' ? source() : fixed)
  }

  /** Never rejects. After a failure, the previous list stays in use. */
  async refresh(): Promise<void> {
    const { clock, refreshMs, onError } = this.#settings
    const request = ++this.#asked
    const retryMs = Math.min(refreshMs, RETRY_MS)
    this.waitingSince ??= clock.now()
    this.dueAt = clock.now() + PATIENCE_MS
    if (clock.now() >= this.waitingSince + PATIENCE_MS)
      onError(new Error(`the function has not answered for ${formatDuration(clock.now() - this.waitingSince)}`))
    try {
      const { keys, problem } = this.#parse(await this.#source())
      if (request > this.#answered) this.#accept(keys, retryMs)
      this.#answered = Math.max(this.#answered, request)
      this.dueAt = clock.now() + (keys.size === 0 && this.keys?.size ? retryMs : refreshMs)
      if (problem) onError(problem)
    } catch (error) {
      this.dueAt = clock.now() + retryMs
      onError(error)
    }
    this.waitingSince = undefined
  }

  #accept(keys: ReadonlySet<string>, retryMs: number): void {
    const { clock, onChange } = this.#settings
    // An empty answer would stop everything, and may come from a cache that is being filled, so it must be repeated.
    this.#emptySince = keys.size === 0 ? (this.#emptySince ?? clock.now()) : undefined
    if (this.keys && this.#emptySince !== undefined && clock.now() - this.#emptySince < retryMs) return
    const added = keys.difference(this.keys ?? keys)
    this.keys = keys
    onChange(added)
  }

  /** Leaves out the keys that no lease can have. Throws if that leaves none, or if there are too many. */
  #parse(answer: unknown): { given: Set<unknown>; keys: Set<string>; problem?: Error } {
    if (typeof answer !== 'object' || !(Symbol.iterator in Object(answer)))
      throw new TypeError(`keys must be an array of strings, but got ${check.describeValue(answer)}`)
    const [given, keys] = [new Set<unknown>(), new Set<string>()]
    const maxBytes = 1_024 - Buffer.byteLength(`${this.#settings.name}:`)
    let cause: unknown
    for (const key of answer as Iterable<unknown>) {
      if (given.add(key).size > MAX_KEYS) throw new RangeError(`a distribution can have at most ${MAX_KEYS} keys`)
      try {
        if (typeof key === 'number' || typeof key === 'bigint')
          throw new TypeError(`each key must be a string, but got the number ${key}. Convert it with String()`)
        checkKeyPart('each key', key, maxBytes)
        keys.add(key)
      } catch (error) {
        cause ??= error
      }
    }
    if (!cause) return { given, keys }
    if (keys.size === 0) throw cause
    const message = `skipped ${given.size - keys.size} of ${given.size} keys: ${errorMessage(cause)}`
    return { given, keys, problem: new RangeError(message, { cause }) }
  }
}
