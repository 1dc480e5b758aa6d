import { int, MalformedError } from './jute.js'

/** Far exceeds the listing of any realistic wait queue. A greater length indicates a different protocol. */
const MAX_BYTES = 64 * 1024 * 1024

/** Joins the parts of a message and prefixes their total length. */
export const frame = (...parts: readonly Buffer[]): Buffer =>
  Buffer.concat([int(parts.reduce((sum, { length }) => sum + length, 0)), ...parts])

/** Reassembles length-prefixed messages from arbitrary chunks. */
export class Frames {
  #chunks: Buffer[] = []
  #size = 0
  /** The number of buffered bytes needed to make progress: the length prefix, or the whole frame. */
  #needed = 4

  /**
   * Adds a chunk and returns the messages that it completes.
   * @throws MalformedError if a length prefix is invalid.
   */
  take(chunk: Buffer): Buffer[] {
    this.#chunks.push(chunk)
    this.#size += chunk.length
    const messages: Buffer[] = []
    while (this.#size >= this.#needed) {
      const bytes = this.#joined()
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
  #joined(): Buffer {
    const [first] = this.#chunks
    if (first && this.#chunks.length === 1) return first
    const bytes = Buffer.concat(this.#chunks, this.#size)
    this.#chunks = [bytes]
    return bytes
  }
}
