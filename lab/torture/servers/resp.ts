/** A Redis connection for controlling a server. It sends only the given commands, and never reconnects or resends. */
import { bundledDriver } from '../../../src/connect/drivers.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'

/** An error inside an array is a value; a top-level error rejects. */
export type Reply = string | number | null | Error | Reply[]

export interface RawConnection {
  /** Sends a command, and rejects with the server's error text. Concurrent commands are pipelined. */
  send(...args: (string | number)[]): Promise<Reply>
  close(): void
}

export interface RawOptions {
  readonly port: number
  readonly host?: string
  readonly username?: string
  readonly password?: string
  /** A CA certificate in PEM format. Enables TLS. */
  readonly ca?: string
  /** The reply timeout. Default 20 s. */
  readonly timeoutMs?: number
}

interface Ioredis {
  on(event: 'error', listener: (error: Error) => void): void
  call(...args: (string | number)[]): Promise<Reply>
  disconnect(): void
}

const PLAIN = {
  protocol: 2,
  enableReadyCheck: false,
  disableClientInfo: true,
  retryStrategy: null,
  connectTimeout: 0,
  disconnectTimeout: 0,
}

/** Runs one command on a new connection. */
export async function sendOnce(connecting: Promise<RawConnection>, args: (string | number)[]): Promise<Reply> {
  const connection = await connecting
  return connection.send(...args).finally(connection.close)
}

export async function rawConnection(options: RawOptions): Promise<RawConnection> {
  const { port, host = '127.0.0.1', username = 'default', password, ca, timeoutMs = 20_000 } = options
  const { default: Redis } = bundledDriver('ioredis') as { default: new (options: object) => Ioredis }
  const client = new Redis({ ...PLAIN, port, host, ...(ca !== undefined && { tls: { ca, servername: 'localhost' } }) })
  // The driver rejects commands with "Connection is closed", whatever the cause.
  let failure: Error | undefined
  client.on('error', (error) => {
    failure ??= error
  })
  const close = () => client.disconnect()
  const send = (...args: (string | number)[]) => {
    const onTimeout = () => {
      failure ??= new Error(`no response to ${args[0]} within ${timeoutMs} ms`)
      close()
    }
    const timer = systemEnvironment().clock.timer(timeoutMs, onTimeout, { afterIo: true })
    return client
      .call(...args)
      .catch((error) => Promise.reject(failure ?? error))
      .finally(() => timer.cancel())
  }
  try {
    if (password !== undefined) await send('AUTH', username, password)
  } catch (error) {
    close()
    throw error
  }
  return { send, close }
}
