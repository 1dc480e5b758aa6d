/** A TCP proxy that lets a test rewrite the responses of a real server. */
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'

export interface Relay {
  readonly port: number
  /** Drops the open connections. */
  cut(): void
  close(): void
}

/** Starts the proxy. `onResponse` receives each chunk from the server and decides what to write to the client. */
export async function relay(
  port: number | (() => number),
  onResponse: (chunk: Buffer, client: Socket, upstream: Socket) => void,
  onRequest: (chunk: Buffer, upstream: Socket) => void = (chunk, upstream) => upstream.write(chunk),
): Promise<Relay> {
  const sockets = new Set<Socket>()
  const server = createServer((client) => {
    const upstream = connect(typeof port === 'number' ? port : port(), '127.0.0.1')
    for (const socket of [client, upstream]) {
      sockets.add(socket)
      socket.setNoDelay(true).on('error', () => {})
    }
    client.on('data', (chunk) => onRequest(chunk, upstream)).on('close', () => upstream.destroy())
    upstream.on('data', (chunk) => onResponse(chunk, client, upstream)).on('close', () => client.destroy())
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const cut = () => {
    for (const socket of sockets) socket.destroy()
  }
  return {
    cut,
    port: (server.address() as AddressInfo).port,
    close() {
      server.close()
      cut()
    },
  }
}
