/** Loopback listeners that speak just enough of a store's protocol to learn whether a client trusts them. */
import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import { type SecureContext, TLSSocket } from 'node:tls'

/** With `direct` and `h2`, the handshake is the first thing on the connection. */
export type Protocol = 'direct' | 'h2' | 'postgres' | 'mysql'

const TLS_HANDSHAKE = 0x16
const POSTGRES_TLS_REQUEST = '0000000804d2162f'
const MYSQL_TLS_REQUEST_BYTES = 36

function mysqlGreeting(offersTls: boolean): Buffer {
  const flags = `\xdf${offersTls ? '\xff' : '\xf7'}\x21\x02\0\x08\0`
  const body = `\x0a8.4.0\0\x01\0\0\0challeng\0${flags}\x15${'\0'.repeat(10)}e, continued\0mysql_native_password\0`
  return Buffer.from(`${String.fromCharCode(body.length)}\0\0\0${body}`, 'latin1')
}

/** `onData` gets whatever a client sends besides negotiating TLS. Without a context, the listener has no TLS. */
export async function tlsListener(
  protocol: Protocol,
  secureContext: SecureContext | null,
  onData: (data: Buffer, socket: Socket) => void,
) {
  const sockets: Socket[] = []
  const own = (socket: Socket) => sockets.push(socket.on('error', () => {}))

  function negotiate(socket: Socket, first: Buffer): void {
    if (protocol === 'postgres' && first.toString('hex') === POSTGRES_TLS_REQUEST)
      socket.write(secureContext ? 'S' : 'N')
    else if (protocol === 'mysql' && first.readUInt16LE(0) === MYSQL_TLS_REQUEST_BYTES - 4)
      socket.unshift(first.subarray(MYSQL_TLS_REQUEST_BYTES))
    // The Redis store sends this to explain a slow handshake.
    else if (String(first) === 'PING\r\n') socket.end()
    else if (first[0] !== TLS_HANDSHAKE) onData(first, socket)
    else if (!secureContext) socket.end('-ERR unknown command\r\n')
    else {
      socket.removeAllListeners('readable').unshift(first)
      const ALPNProtocols = protocol === 'h2' ? ['h2'] : undefined
      const secure = new TLSSocket(socket, { isServer: true, secureContext, ALPNProtocols })
      own(secure.on('data', (data) => onData(data, secure)))
    }
  }

  const server = createServer({ noDelay: true }, (socket) => {
    own(socket)
    if (protocol === 'mysql') socket.write(mysqlGreeting(secureContext !== null))
    socket.on('readable', () => {
      while (socket.listenerCount('readable') > 0) {
        const data = socket.read()
        if (!data) return
        negotiate(socket, data)
      }
    })
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return {
    port: server.address().port as number,
    close() {
      server.close()
      for (const socket of sockets.toReversed()) socket.destroy()
    },
  }
}

/** A Redis sentinel that names the given master. */
export function sentinelListener(context: SecureContext, host: string, port: number) {
  const list = (...items: unknown[]) =>
    `*${items.length}\r\n${items.map((item) => `$${String(item).length}\r\n${item}\r\n`).join('')}`
  return tlsListener('direct', context, (data, socket) => {
    for (const command of String(data).split('*').slice(1)) {
      if (/GET-MASTER/i.test(command)) socket.write(list(host, port))
      else if (/\nMASTER/i.test(command)) socket.write(list('ip', host, 'port', port, 'config-epoch', 1, 'quorum', 1))
      else socket.write('+OK\r\n')
    }
  })
}
