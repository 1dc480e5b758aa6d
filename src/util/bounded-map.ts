/**
 * A map that drops its oldest entry when it exceeds `limit`. Reading or replacing a value does not change its age.
 * Add entries only with `set()`, because `getOrInsert()` does not call it.
 */
export class BoundedMap<K, V> extends Map<K, V> {
  readonly #limit: number

  constructor(limit: number) {
    super()
    this.#limit = limit
  }

  override set(key: K, value: V): this {
    super.set(key, value)
    if (this.size > this.#limit) this.delete(this.keys().next().value as K)
    return this
  }

  /** Also makes an existing entry the newest, so that the map drops the least recently used one. */
  setNewest(key: K, value: V): this {
    this.delete(key)
    return this.set(key, value)
  }
}
