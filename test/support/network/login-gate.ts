/** A TCP proxy that decides when each new connection reaches the server, and records what the client does meanwhile. */
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import type { TestContext } from 'node:test'

export const NEVER = new Promise(() => {})

export async function loginGate(t: TestContext, serverPort: number) {
  const sockets = new Set<Socket>()
  const server = createServer({ noDelay: true }, async (client) => {
    const early: Buffer[] = []
    const keep = (chunk: Buffer) => early.push(chunk)
    sockets.add(client.on('error', () => {}).on('data', keep))
    gate.waiting.add(client)
    client.on('close', () => gate.waiting.delete(client) && gate.abandoned++)
    await gate.admit()
    if (!gate.waiting.delete(client)) return
    const upstream = connect({ port: serverPort, host: '127.0.0.1', noDelay: true }).on('error', () => {})
    sockets.add(upstream)
    for (const chunk of early) upstream.write(chunk)
    client.off('data', keep).pipe(upstream).pipe(client)
    client.on('close', () => upstream.end())
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const gate = {
    port: (server.address() as AddressInfo).port,
    /** Called for each new connection, which waits for the result. */
    admit: (): unknown => undefined,
    waiting: new Set<Socket>(),
    /** The number of connections that the client closed while they were waiting. */
    abandoned: 0,
    /** Stops forwarding on the open connections, for good. */
    silence() {
      for (const socket of sockets) socket.unpipe().resume()
    },
    cut() {
      for (const socket of sockets) socket.destroy()
    },
  }
  t.after(() => {
    server.close()
    gate.cut()
  })
  return gate
}
