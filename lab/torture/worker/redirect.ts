import { writeSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { Socket } from 'node:net'
import { pathToFileURL } from 'node:url'
import threads, { type WorkerOptions } from 'node:worker_threads'
import { ROUTES_FD, type Route } from './protocol.js'

interface ConnectOptions {
  readonly host?: string | undefined
  readonly port?: number | string
  readonly path?: string
}

/**
 * Sends every connection of this thread to the fault proxy, and reports where it was meant to go. Unlike a rewritten
 * URL, this covers the addresses that Sentinel and Cluster clients discover, and TLS still verifies the original name.
 */
export function redirectSockets(proxyPort: number): void {
  const { connect } = Socket.prototype
  Socket.prototype.connect = function (this: Socket, ...given: unknown[]) {
    // `net.connect()` passes its arguments in one array.
    const args = given.flat()
    const { host, port, path, ...rest } = toOptions(args)
    const destination = path ? { path } : { host: host || 'localhost', port: Number(port) }
    this.prependOnceListener('connect', () => report({ clientPort: this.localPort ?? 0, destination }))
    const listener = args.filter((each) => typeof each === 'function')
    return Reflect.apply(connect, this, [{ ...rest, host: '127.0.0.1', port: proxyPort }, ...listener])
  }
}

/** The IPC channel belongs to the main thread, which may be blocked. */
const report = (route: Route): void => void writeSync(ROUTES_FD, `${JSON.stringify(route)}\n`)

/** A thread has its own `Socket` class. It therefore starts with this process's program, which calls `enterThread`. */
export function redirectThreads(proxyPort: number): void {
  threads.Worker = class extends threads.Worker {
    constructor(file: string | URL, options?: WorkerOptions) {
      const url = typeof file === 'string' ? pathToFileURL(file) : file
      super(process.argv[1] as string, { ...options, argv: [proxyPort, url.href] })
    }
  }
  syncBuiltinESMExports()
}

/** Runs the file that the thread was meant to run. */
export async function enterThread(): Promise<void> {
  const [proxyPort, url] = process.argv.slice(-2) as [string, string]
  redirectSockets(Number(proxyPort))
  await import(url)
}

function toOptions([first, second]: readonly unknown[]): ConnectOptions {
  if (typeof first === 'object') return { ...first }
  if (Number.isNaN(Number(first))) return { path: String(first) }
  return { port: Number(first), host: typeof second === 'string' ? second : undefined }
}
