/** gRPC over one connection of Node's HTTP/2: https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md */
import { type ClientHttp2Session, type ClientHttp2Stream, connect, constants } from 'node:http2'
import { connect as netConnect, type Socket } from 'node:net'
import { type ConnectionOptions, connect as tlsConnect } from 'node:tls'
import { type Address, formatAddress } from '../../util/address.js'
import { Received } from './protobuf.js'

/** The server's own word for what went wrong. */
export class GrpcError extends Error {
  readonly status: number
  constructor(status: number, text: string) {
    super(text)
    this.status = status
  }
}

/** An answer in another language than gRPC. */
export class NoGrpcError extends Error {}

export type Headers = Readonly<Record<string, string>>

export interface Stream {
  send(message: Buffer): void
  /** No more is sent; what comes is still told. */
  finish(): void
  cancel(): void
}

/** Longer than any that etcd sends: it limits its own to 1.5 MiB, and lists of keys are asked for in pages. */
const LONGEST_BYTES = 64 * 2 ** 20
const { HTTP2_HEADER_PATH, HTTP2_HEADER_METHOD, HTTP2_HEADER_STATUS, NGHTTP2_CANCEL } = constants

export class Channel {
  readonly #session: ClientHttp2Session
  readonly #socket: Socket
  /** Made, and told so by the other end. */
  isConnected = false
  /** Counts what has come: it tells a connection that is silent from an answer that is late. */
  heard = 0

  constructor(
    address: Address,
    tls: ConnectionOptions | null,
    events: { connected(): void; ended(error: Error): void },
  ) {
    const { host, port } = address
    const socket = tls
      ? tlsConnect({ ALPNProtocols: ['h2'], ...serverName(host), ...tls, host, port })
      : netConnect({ host, port })
    socket.setNoDelay(true)
    const session = connect(`${tls ? 'https' : 'http'}://${formatAddress(address)}`, { createConnection: () => socket })
    this.#session = session
    this.#socket = socket
    // The client keeps the process alive while a caller waits; a connection never does.
    session.unref()
    let failure: Error | undefined
    socket.on('error', (error) => (failure ??= error))
    session.on('error', (error) => (failure ??= error))
    session.on('goaway', (code) => (failure ??= new Error(`it ended the connection (code ${code})`)))
    session.on('close', () => events.ended(failure ?? new Error('the connection was closed')))
    // The settings are the first word of every server of this protocol.
    session.on('remoteSettings', () => {
      if (this.isConnected) return
      this.isConnected = true
      events.connected()
    })
  }

  /** `onEnd` is called once: with `null` after the last message, or with what went wrong. */
  stream(
    path: string,
    headers: Headers,
    onMessage: (message: Received) => void,
    onEnd: (error: Error | null) => void,
  ): Stream {
    const stream = this.#session.request({
      [HTTP2_HEADER_METHOD]: 'POST',
      [HTTP2_HEADER_PATH]: path,
      'content-type': 'application/grpc',
      te: 'trailers',
      ...headers,
    })
    let told: Headers = {}
    let failure: Error | null = null
    const listen = (some: Record<string, unknown>) => {
      this.heard++
      told = { ...told, ...(some as Headers) }
    }
    stream.on('response', listen)
    stream.on('trailers', listen)
    stream.on('error', (error) => (failure ??= error))
    const heard = (message: Received) => {
      this.heard++
      onMessage(message)
    }
    stream.on(
      'data',
      reader(heard, (error) => stream.destroy(error)),
    )
    stream.on('close', () => onEnd(failure ?? refusalIn(told)))
    return {
      send: (message) => void stream.write(framed(message)),
      finish: () => void stream.end(),
      cancel: () => cancel(stream),
    }
  }

  /** One question, one answer. `sent.cancel` gives it up. */
  ask(
    path: string,
    headers: Headers,
    message: Buffer,
    done: (answer: Received | null, error: Error | null) => void,
  ): Stream {
    let answer: Received | null = null
    const stream = this.stream(
      path,
      headers,
      (received) => {
        answer = received
      },
      (error) => {
        done(answer, error ?? (answer ? null : new NoGrpcError('it answered nothing')))
      },
    )
    stream.send(message)
    stream.finish()
    return stream
  }

  end(): void {
    this.#session.destroy()
    // The session only half-closes its socket, and would wait for a pending connect or write.
    this.#socket.destroy()
  }

  /** False after a GOAWAY, even while earlier streams are still open. */
  get acceptsRequests(): boolean {
    return !this.#session.closed && !this.#session.destroyed
  }
}

const serverName = (host: string) => (/^[\d.]+$|:/.test(host) ? {} : { servername: host })

function cancel(stream: ClientHttp2Stream): void {
  if (!stream.closed) stream.close(NGHTTP2_CANCEL)
}

function framed(message: Buffer): Buffer {
  const frame = Buffer.allocUnsafe(5 + message.length)
  frame[0] = 0
  frame.writeUInt32BE(message.length, 1)
  message.copy(frame, 5)
  return frame
}

/** Puts messages together from however they come. */
function reader(onMessage: (message: Received) => void, onNonsense: (error: Error) => void): (chunk: Buffer) => void {
  let rest: Buffer = Buffer.alloc(0)
  return (chunk) => {
    rest = rest.length === 0 ? chunk : Buffer.concat([rest, chunk])
    try {
      while (rest.length >= 5) {
        const length = rest.readUInt32BE(1)
        if (rest[0] !== 0 || length > LONGEST_BYTES) throw new NoGrpcError('what came is no gRPC')
        if (rest.length < 5 + length) return
        const message = new Received(rest.subarray(5, 5 + length))
        rest = rest.subarray(5 + length)
        onMessage(message)
      }
    } catch (error) {
      onNonsense(error as Error)
    }
  }
}

function refusalIn(told: Headers): Error | null {
  const status = told['grpc-status']
  if (status === '0') return null
  if (status !== undefined) return new GrpcError(Number(status), readable(told['grpc-message'] ?? ''))
  const http = told[HTTP2_HEADER_STATUS]
  return new NoGrpcError(
    http === undefined ? 'the connection ended before the answer' : `it answered ${http}, and not in gRPC`,
  )
}

function readable(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    return text
  }
}
