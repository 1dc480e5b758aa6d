/**
 * Notices a source that reuses an object, such as a generator that moves one `Date` on by a day. `each()` reads ahead,
 * so such an item would have changed by the time its turn comes, and its marker would commit for the wrong data.
 */
import { inspect } from 'node:util'

const outline = (item: unknown): string => inspect(item, { depth: 0, customInspect: false })

export class ReuseCheck {
  /** Set once the source is refused. */
  refusal: { readonly item: unknown; readonly error: TypeError } | undefined
  /** The step of each object that is read ahead or in progress. */
  readonly #inUse = new Map<unknown, unknown>()
  /**
   * Objects whose items have ended. They leave `#inUse` only after the next read has been checked, because that read
   * may have begun, and changed one of them, while its item was still in progress.
   */
  readonly #ended: unknown[] = []
  #first: { readonly item: unknown; readonly outline: string } | undefined

  /** Throws if the object is still in use under another step. If the step is the same, `RepeatCheck` reports it. */
  onRead(item: unknown, step: unknown): void {
    if (this.#inUse.has(item) && this.#inUse.get(item) !== step) this.#refuse(item)
    for (const ended of this.#ended.splice(0)) this.#inUse.delete(ended)
    // A frozen item cannot be changed by the source. `isFrozen()` is also true for strings and numbers.
    if (Object.isFrozen(item)) return
    this.#inUse.set(item, step)
    this.#first ??= { item, outline: outline(item) }
  }

  /**
   * Throws if the source has changed the step of its first object without yielding it again, as a loop with only one
   * item does when it moves its `Date` on. `stepOf` is the application's function, and may count its calls, so it is
   * called again only if the object looks different.
   */
  beforeFirstStart<Item>(item: Item, stepOf: (item: Item) => unknown): void {
    const first = this.#first
    if (!first || first.item !== item || first.outline === outline(item)) return
    if (stepOf(item) !== this.#inUse.get(item)) this.#refuse(item)
  }

  onEnd(item: unknown): void {
    if (this.#inUse.has(item)) this.#ended.push(item)
  }

  #refuse(item: unknown): never {
    const error = new TypeError(
      'each: the source reuses an object that it has yielded. Items are read ahead, so the object would change ' +
        'before its item has committed. Yield a new object for each item',
    )
    this.refusal = { item, error }
    throw error
  }
}
