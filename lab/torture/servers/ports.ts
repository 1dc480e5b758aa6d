import { createSocket } from 'node:dgram'
import { type EventEmitter, once } from 'node:events'
import { createServer } from 'node:net'
import { systemEnvironment } from '../../../src/runtime/environment.js'

/** Below the ephemeral port range, so that an outgoing connection cannot take the port of a restarting server. */
const PORTS = { first: 10_000, end: 30_000 }

const isListening = (socket: EventEmitter): Promise<boolean> =>
  once(socket, 'listening').then(
    () => true,
    (error) => (['EADDRINUSE', 'EACCES'].includes(error.code) ? false : Promise.reject(error)),
  )

/**
 * Returns an unused TCP port. The UDP port of the same number stays bound until this process exits, so that no other
 * call, in any process, returns the port while its server is starting or stopped. Unrelated programs can still take it.
 */
export async function freePort(): Promise<number> {
  for (;;) {
    const port = PORTS.first + Math.floor(systemEnvironment().random.next() * (PORTS.end - PORTS.first))
    const reservation = createSocket('udp4').bind(port, '127.0.0.1').unref()
    const server = createServer()
    if ((await isListening(reservation)) && (await isListening(server.listen(port, '127.0.0.1')))) {
      await once(server.close(), 'close')
      return port
    }
    reservation.close()
  }
}
