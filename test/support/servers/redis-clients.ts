/**
 * Creates clients of each supported driver version, with default options and an error listener. Drivers are loaded on
 * first use, and are loosely typed because the versions share no types.
 */
import { once } from 'node:events'
import { createRequire } from 'node:module'

const require = createRequire(import.meta.url)

export interface ClientOptions {
  readonly port: number
  /** Default `127.0.0.1`. */
  readonly host?: string
  readonly username?: string
  readonly password?: string
  readonly database?: number
  readonly tls?: { readonly ca: string }
  /** Whether to wait for the connection. If `false`, node-redis does not connect at all. Default `true`. */
  readonly connect?: boolean
  /** Additional driver options, such as `{ keyPrefix: 'app:' }`. */
  readonly also?: Readonly<Record<string, unknown>>
}

/** The part of a client that all drivers have in common. */
export interface TestClient {
  // biome-ignore lint/suspicious/noExplicitAny: the signature differs between drivers
  duplicate(...args: any[]): any
}

export interface ClientLibrary {
  readonly name: 'ioredis 5' | 'ioredis 6' | 'node-redis 5' | 'node-redis 6'
  open(options: ClientOptions): Promise<TestClient>
  /** Closes the client immediately, in any state. */
  close(client: TestClient): void
}

/** Removes `undefined` properties, which some drivers treat differently from absent ones. */
export const given = (values: Record<string, unknown>) =>
  Object.fromEntries(Object.entries(values).filter(([, value]) => value !== undefined))

interface IoRedis extends TestClient, NodeJS.EventEmitter {
  disconnect(): void
}

function ioredis(name: ClientLibrary['name'], module: string): ClientLibrary {
  return {
    name,
    async open({ port, host = '127.0.0.1', username, password, database, tls, connect = true, also = {} }) {
      const { Redis } = require(module) as { Redis: new (options: object) => IoRedis }
      const auth = given({ username, password, db: database, tls })
      const client = new Redis({ port, host, ...auth, ...also })
      client.on('error', () => {})
      if (connect) await once(client, 'ready')
      return client
    },
    close: (client) => (client as IoRedis).disconnect(),
  }
}

interface NodeRedis extends TestClient, NodeJS.EventEmitter {
  readonly isOpen: boolean
  connect(): Promise<unknown>
  destroy(): void
}

function nodeRedis(name: ClientLibrary['name'], module: string): ClientLibrary {
  return {
    name,
    async open({ port, host = '127.0.0.1', username, password, database, tls, connect = true, also = {} }) {
      const { createClient } = require(module) as { createClient(options: object): NodeRedis }
      const socket = { port, host, ...(tls && { tls: true, ca: tls.ca }), ...(also.socket as object | undefined) }
      const client = createClient({ ...given({ username, password, database }), ...also, socket })
      client.on('error', () => {})
      if (connect) await client.connect()
      return client
    },
    close(client) {
      const theirs = client as NodeRedis
      if (theirs.isOpen) theirs.destroy()
    },
  }
}

export const CLIENTS: readonly ClientLibrary[] = [
  ioredis('ioredis 5', 'ioredis-5'),
  ioredis('ioredis 6', 'ioredis'),
  nodeRedis('node-redis 5', 'redis-5'),
  nodeRedis('node-redis 6', 'redis'),
]

export const IOREDIS = CLIENTS[1] as ClientLibrary
export const NODE_REDIS = CLIENTS[3] as ClientLibrary
/** One version of each driver, for tests in which the version is irrelevant. */
export const NEWEST_CLIENTS: readonly ClientLibrary[] = [IOREDIS, NODE_REDIS]

/** Loading a driver blocks the event loop, so do it before concurrent tests start. */
export async function loadDrivers(libraries = NEWEST_CLIENTS): Promise<void> {
  for (const { open, close } of libraries) close(await open({ port: 0, connect: false, also: { lazyConnect: true } }))
}

/** Opens clients by driver name, and remembers how to close each. */
export class Opened<Options> {
  readonly #libraries: readonly Opener<Options>[]
  readonly #openers = new Map<TestClient, Opener<Options>>()

  constructor(libraries: readonly Opener<Options>[]) {
    this.#libraries = libraries
  }

  open(name: string, options: Options): TestClient {
    const library = this.#libraries.find((each) => each.name === name)
    if (!library) throw new Error(`no client library ${name}`)
    const client = library.open(options)
    this.#openers.set(client, library)
    return client
  }

  close(client: TestClient): void {
    this.#openers.get(client)?.close(client)
  }
}

interface Opener<Options> {
  readonly name: string
  open(options: Options): TestClient
  close(client: TestClient): void
}
