/** An item's position in a {@link LinkedList}. */
export class ListNode<T> {
  readonly value: T
  list: LinkedList<T> | null = null
  previous: ListNode<T> | null = null
  next: ListNode<T> | null = null

  constructor(value: T) {
    this.value = value
  }

  /** Removes the item from its list. Returns false if it was already removed. */
  remove(): boolean {
    if (!this.list) return false
    this.list.unlink(this)
    return true
  }
}

/** A queue from which any item can be removed in constant time. A `Set` is slow to remove from the front. */
export class LinkedList<T> {
  #head: ListNode<T> | null = null
  #tail: ListNode<T> | null = null
  #size = 0
  readonly #onEmpty: (() => void) | undefined

  /** `onEmpty` is called whenever the last item is removed. */
  constructor(onEmpty?: () => void) {
    this.#onEmpty = onEmpty
  }

  get size(): number {
    return this.#size
  }

  get first(): T | undefined {
    return this.#head?.value
  }

  get lastNode(): ListNode<T> | null {
    return this.#tail
  }

  push(value: T): ListNode<T> {
    return this.append(new ListNode(value))
  }

  /** Adds a node that is in no list. */
  append(node: ListNode<T>): ListNode<T> {
    node.list = this
    node.previous = this.#tail
    if (this.#tail) this.#tail.next = node
    else this.#head = node
    this.#tail = node
    this.#size++
    return node
  }

  shift(): T | undefined {
    const head = this.#head
    if (head) this.unlink(head)
    return head?.value
  }

  /** Use {@link ListNode.remove}. */
  unlink(node: ListNode<T>): void {
    const { previous, next } = node
    if (previous) previous.next = next
    else this.#head = next
    if (next) next.previous = previous
    else this.#tail = previous
    node.list = node.previous = node.next = null
    if (--this.#size === 0) this.#onEmpty?.()
  }

  /** The list must not change during the iteration. */
  *[Symbol.iterator](): Generator<T, void> {
    for (let node = this.#head; node; node = node.next) yield node.value
  }

  toArray(): T[] {
    const values: T[] = []
    for (let node = this.#head; node; node = node.next) values.push(node.value)
    return values
  }
}
