/**
 * The held leases, in memory that the standby thread can read while the application is blocked. Only the application
 * writes. The waiting thread loads this file, so it imports no code.
 */
import type { RenewalPolicy } from '../../core/renewer.js'
import type { HeldRef } from '../../store.js'

const SLOTS_PER_PAGE = 256
const SMALLEST_SLOT_BYTES = 256

// A slot consists of these 8-byte fields, followed by the owner token, the namespace and the key.
const [VERSION, DEADLINE, MAX_HOLD, RESERVE, STORE, TTL, LOCK_DELAY, DRIFT] = [0, 1, 2, 3, 4, 5, 6, 7]
const [MARGIN, RENEW_EVERY, CALL_TIMEOUT, OWNER_LENGTH, NAMESPACE_LENGTH, TEXT_BYTES] = [8, 9, 10, 11, 12, 13]
const [FENCE, FENCE_FLOOR] = [14, 15]
const FIELD_BYTES = 16 * 8

export interface PublishedLease {
  /** Identifies the `connect()` call. */
  readonly store: number
  readonly held: HeldRef
  readonly policy: RenewalPolicy
}

interface Views {
  readonly cells: Int32Array
  readonly numbers: Float64Array
  readonly bigints: BigInt64Array
  readonly bytes: Buffer
}

/** The place of one lease. Its times only schedule the thread's requests: the application never reads them back. */
export class LeaseSlot {
  readonly index: number
  readonly size: number
  readonly #views: Views
  /** The position of the first field. */
  readonly #at: number

  constructor(views: Views, index: number, size: number) {
    this.index = index
    this.size = size
    this.#views = views
    this.#at = ((index % SLOTS_PER_PAGE) * size) / 8
  }

  /** Odd while the slot holds a lease. */
  get version(): number {
    return Atomics.load(this.#views.cells, 2 * (this.#at + VERSION))
  }

  get deadline(): number {
    return this.#get(DEADLINE)
  }

  set deadline(time: number) {
    this.#views.numbers[this.#at + DEADLINE] = time
  }

  get maxHoldUntil(): number {
    return this.#get(MAX_HOLD)
  }

  set maxHoldUntil(time: number) {
    this.#views.numbers[this.#at + MAX_HOLD] = time
  }

  /** The thread takes over once less than this is left. */
  get reserveMs(): number {
    return this.#get(RESERVE)
  }

  /** `text` is the result of `textOf(held)`. */
  fill(store: number, held: HeldRef, text: string, policy: RenewalPolicy, reserveMs: number, deadline: number) {
    const { numbers, bigints, bytes } = this.#views
    const at = this.#at
    numbers[at + DEADLINE] = deadline
    numbers[at + MAX_HOLD] = Number.POSITIVE_INFINITY
    numbers[at + RESERVE] = reserveMs
    numbers[at + STORE] = store
    numbers[at + TTL] = held.ttlMs
    numbers[at + LOCK_DELAY] = held.lockDelayMs
    numbers[at + DRIFT] = policy.driftRatio
    numbers[at + MARGIN] = policy.marginMs
    numbers[at + RENEW_EVERY] = policy.renewEveryMs
    numbers[at + CALL_TIMEOUT] = policy.callTimeoutMs
    numbers[at + OWNER_LENGTH] = held.owner.length
    numbers[at + NAMESPACE_LENGTH] = held.key.namespace.length
    numbers[at + TEXT_BYTES] = bytes.write(text, at * 8 + FIELD_BYTES, this.size - FIELD_BYTES)
    bigints[at + FENCE] = held.fence
    bigints[at + FENCE_FLOOR] = held.fenceFloor
    this.#advance()
  }

  clear(): void {
    this.#advance()
  }

  /** Returns nothing if the slot has changed since it had this version. */
  read(version: number): PublishedLease | undefined {
    const { bigints, bytes } = this.#views
    const textAt = this.#at * 8 + FIELD_BYTES
    const text = bytes.toString('utf8', textAt, textAt + this.#get(TEXT_BYTES))
    const namespaceAt = this.#get(OWNER_LENGTH)
    const nameAt = namespaceAt + this.#get(NAMESPACE_LENGTH)
    const held = {
      key: { namespace: text.slice(namespaceAt, nameAt), name: text.slice(nameAt) },
      owner: text.slice(0, namespaceAt),
      ttlMs: this.#get(TTL),
      lockDelayMs: this.#get(LOCK_DELAY),
      fence: bigints[this.#at + FENCE] as bigint,
      fenceFloor: bigints[this.#at + FENCE_FLOOR] as bigint,
    }
    const policy = {
      driftRatio: this.#get(DRIFT),
      marginMs: this.#get(MARGIN),
      renewEveryMs: this.#get(RENEW_EVERY),
      callTimeoutMs: this.#get(CALL_TIMEOUT),
      heartbeat: true,
    }
    const store = this.#get(STORE)
    return this.version === version ? { store, held, policy } : undefined
  }

  #get(field: number): number {
    return this.#views.numbers[this.#at + field] as number
  }

  #advance(): void {
    Atomics.add(this.#views.cells, 2 * (this.#at + VERSION), 1)
  }
}

export const textOf = ({ owner, key }: HeldRef): string => owner + key.namespace + key.name

/** Returns the slots of a page, which follows `count` earlier slots. */
export function slotsOf(page: SharedArrayBuffer, count: number): LeaseSlot[] {
  const views = {
    cells: new Int32Array(page),
    numbers: new Float64Array(page),
    bigints: new BigInt64Array(page),
    bytes: Buffer.from(page),
  }
  const size = page.byteLength / SLOTS_PER_PAGE
  return Array.from({ length: SLOTS_PER_PAGE }, (_, index) => new LeaseSlot(views, count + index, size))
}

/** Hands out empty slots, and adds pages as they are needed. The slots of one page have one size. */
export class LeaseSlotPool {
  readonly #onPage: (page: SharedArrayBuffer) => void
  /** By size. */
  readonly #free = new Map<number, LeaseSlot[]>()
  #count = 0
  #taken = 0

  constructor(onPage: (page: SharedArrayBuffer) => void) {
    this.#onPage = onPage
  }

  get isInUse(): boolean {
    return this.#taken > 0
  }

  take(text: string): LeaseSlot {
    this.#taken++
    let size = SMALLEST_SLOT_BYTES
    for (const needed = FIELD_BYTES + Buffer.byteLength(text); size < needed;) size *= 2
    return this.#free.get(size)?.pop() ?? this.#takeFromNewPage(size)
  }

  giveBack(slot: LeaseSlot): void {
    this.#taken--
    slot.clear()
    this.#free.get(slot.size)?.push(slot)
  }

  #takeFromNewPage(size: number): LeaseSlot {
    const page = new SharedArrayBuffer(SLOTS_PER_PAGE * size)
    const slots = slotsOf(page, this.#count)
    this.#count += slots.length
    this.#free.set(size, slots)
    this.#onPage(page)
    return slots.pop() as LeaseSlot
  }
}
