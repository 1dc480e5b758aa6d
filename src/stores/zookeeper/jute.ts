/** Framing and Jute, ZooKeeper's encoding: big-endian integers, and length-prefixed strings, buffers and lists. */

/** The received bytes violate the protocol. */
export class MalformedError extends Error {
  constructor(message: string) {
    super(message)
    this.name = 'MalformedError'
  }
}

export const int = (value: number): Buffer => {
  const bytes = Buffer.allocUnsafe(4)
  bytes.writeInt32BE(value)
  return bytes
}

export const long = (value: bigint): Buffer => {
  const bytes = Buffer.allocUnsafe(8)
  bytes.writeBigInt64BE(value)
  return bytes
}

export const boolean = (value: boolean): Buffer => Buffer.from([value ? 1 : 0])

export const buffer = (value: Uint8Array): Buffer => Buffer.concat([int(value.length), value])

export const text = (value: string): Buffer => buffer(Buffer.from(value))

export const list = (items: readonly Buffer[]): Buffer => Buffer.concat([int(items.length), ...items])

/** Reads a message sequentially. Lengths are checked first, so malformed input cannot cause large allocations. */
export class Reader {
  readonly #bytes: Buffer
  #at = 0

  constructor(bytes: Buffer) {
    this.#bytes = bytes
  }

  get left(): number {
    return this.#bytes.length - this.#at
  }

  int(): number {
    return this.#bytes.readInt32BE(this.#take(4))
  }

  long(): bigint {
    return this.#bytes.readBigInt64BE(this.#take(8))
  }

  boolean(): boolean {
    return this.#bytes[this.#take(1)] !== 0
  }

  /** Reads a buffer. A null buffer (length -1) is returned as empty. */
  buffer(): Buffer {
    const length = this.#length('buffer')
    const from = this.#take(length)
    return this.#bytes.subarray(from, from + length)
  }

  text(): string {
    return this.buffer().toString()
  }

  texts(): string[] {
    const count = this.#length('list')
    // Each string needs at least its 4-byte length prefix.
    if (count * 4 > this.left) throw new MalformedError(`a list of ${count} items exceeds the message size`)
    return Array.from({ length: count }, () => this.text())
  }

  #length(what: string): number {
    const length = this.int()
    if (length < -1) throw new MalformedError(`invalid ${what} length ${length}`)
    return Math.max(length, 0)
  }

  #take(count: number): number {
    if (count > this.left) throw new MalformedError(`the message is truncated by ${count - this.left} bytes`)
    const from = this.#at
    this.#at += count
    return from
  }
}
