/**
 * Sends commands and parses replies directly on a socket that the driver has connected and authenticated. The driver's
 * command path adds about a quarter to the CPU time of a lease (docs/internals/stores/redis.md).
 * See https://redis.io/docs/latest/develop/reference/protocol-spec/
 */

import type { ReplyHandler } from './driver.js'

/** The socket methods that `RespClient` uses. */
export interface Stream {
  write(text: string): unknown
  on(event: 'data', listener: (chunk: Buffer) => void): unknown
}

/** Buffered commands are written at this size, so that the server works on them while the client prepares more. */
const FLUSH_LENGTH = 4_096

const bulkHeader = (bytes: number): string => `\r\n$${bytes}\r\n`
const SHORT_HEADERS = Array.from({ length: 256 }, (_, bytes) => bulkHeader(bytes))

/** Assumes ASCII at first, because measuring the whole command once is much faster than measuring each argument. */
function encodeCommand(args: readonly string[], isAscii = true): string {
  // Joining allocates half as much as concatenating.
  const parts = new Array<string>(2 * args.length + 2)
  let count = 0
  parts[count++] = `*${args.length}`
  for (const arg of args) {
    const bytes = isAscii ? arg.length : Buffer.byteLength(arg)
    parts[count++] = SHORT_HEADERS[bytes] ?? bulkHeader(bytes)
    parts[count++] = arg
  }
  parts[count] = '\r\n'
  const command = parts.join('')
  return isAscii && Buffer.byteLength(command) !== command.length ? encodeCommand(args, false) : command
}

export class RespClient {
  readonly #stream: Stream
  readonly #onProtocolError: (error: Error) => void
  /** In send order, which is also reply order. */
  readonly #handlers: ReplyHandler[] = []
  #out = ''
  #partial: Buffer | null = null

  /** `onProtocolError` is called on invalid input, after which the stream cannot be parsed. */
  constructor(stream: Stream, onProtocolError: (error: Error) => void) {
    this.#stream = stream
    this.#onProtocolError = onProtocolError
    stream.on('data', (chunk) => this.#read(chunk))
  }

  /** Writes immediately if at most one command is pending; otherwise buffers, at most until the end of the tick. */
  send(args: readonly string[], handler: ReplyHandler): void {
    const isFlushScheduled = this.#out !== ''
    this.#out += encodeCommand(args)
    if (this.#handlers.push(handler) <= 2 || this.#out.length >= FLUSH_LENGTH) this.#flush()
    else if (!isFlushScheduled) process.nextTick(() => this.#flush())
  }

  #flush(): void {
    const out = this.#out
    this.#out = ''
    if (out !== '') this.#stream.write(out)
  }

  #read(chunk: Buffer): void {
    const reader = new Reader(this.#partial ? Buffer.concat([this.#partial, chunk]) : chunk)
    this.#partial = null
    try {
      while (reader.offset < reader.bytes.length) {
        const start = reader.offset
        const reply = reader.reply()
        if (reply === INCOMPLETE) {
          this.#partial = reader.bytes.subarray(start)
          return
        }
        if (reply !== PUSHED) this.#deliver(reply)
      }
    } catch (error) {
      this.#onProtocolError(error as Error)
    }
  }

  #deliver(reply: unknown): void {
    const handler = this.#handlers.shift()
    if (!handler) throw new Error('Protocol error: received a reply with no pending command')
    if (reply instanceof Error) handler.onError(reply)
    else handler.onReply(reply)
  }
}

const INCOMPLETE = Symbol('incomplete')
/** An out-of-band push message, which is ignored. */
const PUSHED = Symbol('pushed')

const CR = 13
const MINUS = 45
const ZERO = 48

/** Parses replies from a buffer that may end in the middle of one. */
class Reader {
  readonly bytes: Buffer
  offset = 0

  constructor(bytes: Buffer) {
    this.bytes = bytes
  }

  /** Reads the next reply: a string, number, null, array or Error. */
  reply(): unknown {
    const type = this.bytes[this.offset++]
    const end = this.bytes.indexOf(CR, this.offset)
    // The line feed after the carriage return must have arrived too.
    if (end === -1 || end + 1 >= this.bytes.length) return INCOMPLETE
    const start = this.offset
    this.offset = end + 2
    switch (type) {
      case 0x24: // $ bulk string
        return this.#bulk(this.#number(start, end))
      case 0x2b: // + simple string
        return this.bytes.toString('utf8', start, end)
      case 0x2d: // - error
        return replyError(this.bytes.toString('utf8', start, end))
      case 0x3d: {
        // = verbatim string: three letters and a colon before the text
        const text = this.#bulk(this.#number(start, end))
        return typeof text === 'string' ? text.slice(4) : text
      }
      case 0x21: {
        // ! bulk error
        const text = this.#bulk(this.#number(start, end))
        return typeof text === 'string' ? replyError(text) : text
      }
      case 0x3a: // : integer
        return this.#number(start, end)
      case 0x2a: // * array
        return this.#list(this.#number(start, end))
      case 0x7e: // ~ set
        return this.#list(this.#number(start, end))
      case 0x25: // % map: alternating keys and values
        return this.#list(2 * this.#number(start, end))
      case 0x5f: // _ null
        return null
      case 0x3e: {
        // > push
        const list = this.#list(this.#number(start, end))
        return list === INCOMPLETE ? INCOMPLETE : PUSHED
      }
      default:
        throw new Error(`Protocol error: unknown reply type ${type}`)
    }
  }

  #bulk(length: number): string | null | typeof INCOMPLETE {
    if (length < 0) return null
    const end = this.offset + length
    if (end + 2 > this.bytes.length) return INCOMPLETE
    const text = this.bytes.toString('utf8', this.offset, end)
    this.offset = end + 2
    return text
  }

  #list(length: number): unknown {
    if (length < 0) return null
    const list: unknown[] = []
    for (let i = 0; i < length; i++) {
      const each = this.offset < this.bytes.length ? this.reply() : INCOMPLETE
      if (each === INCOMPLETE) return INCOMPLETE
      list.push(each)
    }
    return list
  }

  #number(start: number, end: number): number {
    const negative = this.bytes[start] === MINUS
    let value = 0
    for (let i = negative ? start + 1 : start; i < end; i++) {
      const digit = (this.bytes[i] as number) - ZERO
      if (digit < 0 || digit > 9) throw new Error('Protocol error: a number was expected')
      value = value * 10 + digit
    }
    return negative ? -value : value
  }
}

const replyError = (message: string): Error => Object.assign(new Error(message), { name: 'ReplyError' })
