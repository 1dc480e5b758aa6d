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
  #offset = 0

  constructor(bytes: Buffer) {
    this.#bytes = bytes
  }

  get remaining(): number {
    return this.#bytes.length - this.#offset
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
    const start = this.#take(length)
    return this.#bytes.subarray(start, start + length)
  }

  text(): string {
    return this.buffer().toString()
  }

  texts(): string[] {
    const count = this.#length('list')
    // Each string needs at least its 4-byte length prefix.
    if (count * 4 > this.remaining) throw new MalformedError(`a list of ${count} items exceeds the message size`)
    return Array.from({ length: count }, () => this.text())
  }

  /** Checks the list, but decodes each string only when it is needed. */
  lazyTexts(): Iterable<string> {
    const count = this.#length('list')
    const items = new Reader(this.#bytes.subarray(this.#offset))
    for (let i = 0; i < count; i++) this.#take(this.#length('buffer'))
    return (function* () {
      for (let i = 0; i < count; i++) yield items.text()
    })()
  }

  #length(what: string): number {
    const length = this.int()
    if (length < -1) throw new MalformedError(`invalid ${what} length ${length}`)
    return Math.max(length, 0)
  }

  #take(count: number): number {
    if (count > this.remaining) throw new MalformedError(`the message is truncated by ${count - this.remaining} bytes`)
    const start = this.#offset
    this.#offset += count
    return start
  }
}

/** Far exceeds the listing of any realistic wait queue. A greater length indicates a different protocol. */
const MAX_BYTES = 64 * 1024 * 1024

/** Joins the parts of a message and prefixes their total length. */
export const frame = (...parts: readonly Buffer[]): Buffer =>
  Buffer.concat([int(parts.reduce((sum, { length }) => sum + length, 0)), ...parts])

/** Reassembles length-prefixed messages from arbitrary chunks. */
export class FrameDecoder {
  #chunks: Buffer[] = []
  #size = 0
  /** The number of buffered bytes needed to make progress: the length prefix, or the whole frame. */
  #needed = 4

  /**
   * Adds a chunk and returns the messages that it completes.
   * @throws MalformedError if a length prefix is invalid.
   */
  push(chunk: Buffer): Buffer[] {
    this.#chunks.push(chunk)
    this.#size += chunk.length
    const messages: Buffer[] = []
    while (this.#size >= this.#needed) {
      const bytes = this.#concat()
      const length = bytes.readInt32BE(0)
      if (length < 0 || length > MAX_BYTES) throw new MalformedError(`invalid message length ${length}`)
      this.#needed = 4 + length
      if (this.#size < this.#needed) break
      messages.push(bytes.subarray(4, this.#needed))
      this.#chunks = [bytes.subarray(this.#needed)]
      this.#size -= this.#needed
      this.#needed = 4
    }
    return messages
  }

  /** Concatenates the buffered chunks. Deferred until enough bytes have arrived, to avoid copying on every chunk. */
  #concat(): Buffer {
    const [first] = this.#chunks
    if (first && this.#chunks.length === 1) return first
    const bytes = Buffer.concat(this.#chunks, this.#size)
    this.#chunks = [bytes]
    return bytes
  }
}
