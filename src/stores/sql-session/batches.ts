import type { StoreError } from '../../errors.js'
import type { Cancellation } from '../../store.js'
import { cancelledError } from '../../util/cancellation.js'
import type { Questions } from './backend.js'

/** The most that is asked at once. */
const MAX_ITEMS = 256

/**
 * Asks the server several questions of one kind, and gives an answer to each; one that takes longer than the others may follow. Where it rejects,
 * nothing of what was asked lasts.
 */
export type AskAll<Name extends string> = (
  name: Name,
  asked: readonly (readonly string[])[],
) => Promise<readonly (string | Promise<string>)[]>

interface Item {
  readonly values: readonly string[]
  readonly resolve: (answer: string | Promise<string>) => void
  readonly reject: (error: unknown) => void
  /** Nobody listens to it any more. */
  readonly sent: () => void
}

/** What is asked while the same kind of question is under way goes out together. */
export class Batches<Name extends string> implements Questions {
  readonly #askAll: AskAll<Name>
  readonly #waiting = new Map<Name, Set<Item>>()
  readonly #busy = new Set<Name>()

  constructor(askAll: AskAll<Name>) {
    this.#askAll = askAll
  }

  /** Of those that were not sent yet. */
  end(error: StoreError): void {
    for (const items of this.#waiting.values()) for (const item of items) item.reject(error)
    this.#waiting.clear()
  }

  /** One question, which travels with others of its kind. `none` when it is cancelled before it was sent; then its fate. */
  ask(name: Name, values: readonly string[], signal?: Cancellation): Promise<string> {
    if (signal?.aborted) return Promise.reject(cancelledError(signal))
    const waiting = this.#waiting.get(name) ?? new Set<Item>()
    this.#waiting.set(name, waiting)
    return new Promise((resolve, reject) => {
      const abort = () => {
        waiting.delete(item)
        reject(cancelledError(signal as Cancellation))
      }
      const item: Item = {
        values,
        resolve,
        reject,
        sent: () => signal?.removeEventListener('abort', abort),
      }
      signal?.addEventListener('abort', abort)
      waiting.add(item)
      this.#send(name)
    })
  }

  #send(name: Name): void {
    if (this.#busy.has(name)) return
    const waiting = this.#waiting.get(name)
    if (!waiting?.size) return
    const items: Item[] = []
    for (const item of waiting) {
      waiting.delete(item)
      if (items.push(item) === MAX_ITEMS) break
    }
    this.#busy.add(name)
    for (const item of items) item.sent()
    void this.#carryOut(name, items).then(() => {
      this.#busy.delete(name)
      this.#send(name)
    })
  }

  async #carryOut(name: Name, items: readonly Item[]): Promise<void> {
    try {
      const answers = await this.#askAll(
        name,
        items.map(({ values }) => values),
      )
      for (const [index, item] of items.entries()) item.resolve(answers[index] as string | Promise<string>)
    } catch (error) {
      for (const item of items) item.reject(error)
    }
  }
}
