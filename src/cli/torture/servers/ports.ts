import { once } from 'node:events'
import { createServer } from 'node:net'
import { systemEnvironment } from '../../../runtime/environment.js'

/** Below the ephemeral port range, so that an outgoing connection cannot take the port of a restarting server. */
const PORTS = { first: 10_000, end: 30_000 }
/** This process never returns the same port twice. */
const allocated = new Set<number>()

/** Returns an unused port. Another process may take it first, so the caller must retry if the launch fails. */
export async function freePort(): Promise<number> {
  for (;;) {
    const port = PORTS.first + Math.floor(systemEnvironment().random.next() * (PORTS.end - PORTS.first))
    if (allocated.has(port)) continue
    allocated.add(port)
    const server = createServer().listen(port, '127.0.0.1')
    const isFree = await once(server, 'listening').then(
      () => true,
      () => false,
    )
    if (!isFree) continue
    server.close()
    await once(server, 'close')
    return port
  }
}
