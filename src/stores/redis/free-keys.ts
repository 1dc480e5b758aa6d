import type { Clock } from '../../runtime/environment.js'
import type { FreeKeySearch } from '../../store.js'
import { replyToList, replyToText, serverErrorCode } from './errors.js'
import type { KeySpace } from './keys.js'
import { FIND_FREE } from './lua/reads.js'

/** A refusal can be temporary, as while the server is loading its data. */
const RETRY_AFTER_REFUSAL_MS = 60_000

/**
 * Implements `Store.findFree`. The script derives the keys instead of declaring them, so that a request stays small.
 * Dragonfly refuses such a script, and a proxy or an ACL may do so too. The caller then inspects the keys.
 */
export class FreeKeys {
  readonly #keys: KeySpace
  readonly #clock: Clock
  #refusedAt = Number.NEGATIVE_INFINITY

  constructor(keys: KeySpace, clock: Clock) {
    this.#keys = keys
    this.#clock = clock
  }

  async find(
    { key, prefix, size, start, count }: FreeKeySearch,
    send: (command: readonly string[]) => Promise<unknown>,
  ): Promise<number[] | undefined> {
    if (this.#clock.now() < this.#refusedAt + RETRY_AFTER_REFUSAL_MS) return undefined
    const keys = [key, { ...key, name: prefix }].map((each) => this.#keys.lease(each))
    try {
      const reply = await send(['EVAL', FIND_FREE, '2', ...keys, ...[size, start, count].map(String)])
      return replyToList(reply).map((each) => Number(replyToText(each)))
    } catch (error) {
      if (!serverErrorCode(error)) throw error
      this.#refusedAt = this.#clock.now()
      return undefined
    }
  }
}
