/** Starts a Redis server on a free loopback port, with a temporary data directory. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import type { SteppedClock } from './clock.js'
import type { Network } from './network.js'
import { freePort } from './ports.js'
import { launch, remove, Server, temporaryDirectory, waitUntilReady } from './process.js'
import { findProgram } from './programs.js'
import { type RawConnection, type RawOptions, type Reply, rawConnection, sendOnce } from './resp.js'
import type { CertificateSource, Certificates } from './tls.js'

/** The settings with which a restart loses nothing. */
export const DURABLE_ARGS = ['--appendonly', 'yes', '--appendfsync', 'always', '--no-appendfsync-on-rewrite', 'no']

const ANNOUNCE_ARGS = ['--replica-announce-port', '--cluster-announce-port']

export const findRedis = (): string => findProgram(['redis-server', 'valkey-server'], 'redis-server')

export interface RedisServerOptions {
  /** Additional arguments, such as `['--appendonly', 'yes']`. */
  readonly args?: readonly string[]
  /** The password of the default user, which `send` also uses. */
  readonly password?: string
  /** Also listens for TLS on a second port. */
  readonly tls?: CertificateSource | undefined
  /** Enables `stepClock`. */
  readonly clock?: ((directory: string) => SteppedClock | undefined) | undefined
  /** Default: the server on the PATH. */
  readonly program?: string | undefined
  /** Makes the server announce the port of a relay. */
  readonly network?: Network | undefined
}

export interface StartOptions {
  /** Deletes the data directory first. Default `false`. */
  readonly empty?: boolean
  /** Replaces the arguments for this and later starts. */
  readonly args?: readonly string[]
  /** Does not wait until it has loaded its data. Default `false`. */
  readonly loading?: boolean
}

export class RedisServer extends Server {
  readonly port: number
  /** The port by which other servers know this one. */
  announcedPort: number
  /** `undefined` without `tls`. */
  readonly tlsPort: number | undefined
  /** The CA certificate in PEM format, or `undefined` without `tls`. */
  readonly ca: string | undefined
  /** The data directory. */
  readonly directory: string
  readonly #home: string
  readonly #program: string
  readonly #password: string | undefined
  readonly #certificates: Certificates | undefined
  readonly #clock: SteppedClock | undefined
  #args: readonly string[]

  constructor(home: string, ports: { port: number; tlsPort: number | undefined }, options: RedisServerOptions) {
    super()
    this.port = ports.port
    this.announcedPort = ports.port
    this.tlsPort = ports.tlsPort
    this.#home = home
    this.#program = options.program ?? findRedis()
    this.directory = join(home, 'data')
    this.#args = options.args ?? []
    this.#password = options.password
    this.#certificates = options.tls?.(home)
    this.ca = this.#certificates?.ca
    this.#clock = options.clock?.(home)
  }

  /** `redis://…`, or `rediss://localhost…` with `tls`. */
  url(part: { username?: string; password?: string; database?: number; tls?: boolean } = {}): string {
    const { username = '', password = this.#password, database, tls = false } = part
    const user = password === undefined ? '' : `${encodeURIComponent(username)}:${encodeURIComponent(password)}@`
    const where = tls ? `rediss://${user}localhost:${this.tlsPort}` : `redis://${user}127.0.0.1:${this.port}`
    return database === undefined ? where : `${where}/${database}`
  }

  /** Runs one command on a new connection as the default user. Rejects with the server's error text. */
  send(...args: (string | number)[]): Promise<Reply> {
    return sendOnce(this.connection(), args)
  }

  connection(options: Partial<RawOptions> = {}): Promise<RawConnection> {
    const password = this.#password === undefined ? {} : { password: this.#password }
    return rawConnection({ port: this.port, ...password, ...options })
  }

  /** Starts the server on the same port and waits until it responds. */
  async start({ empty = false, args, loading = false }: StartOptions = {}): Promise<void> {
    if (this.pid !== 0) throw new Error('the server is running already')
    if (empty) remove(this.directory)
    mkdirSync(this.directory, { recursive: true })
    this.#args = args ?? this.#args
    this.launched = await launch(this.#program, this.#commandLine(), this.#clock?.env)
    await waitUntilReady('redis-server', this.launched, () =>
      this.send('PING').catch((error: Error) => {
        // An authentication or permission error also shows that the server is up.
        const isUp = /^(NOAUTH|NOPERM|WRONGPASS)/.test(error.message) || (loading && /^LOADING/.test(error.message))
        if (!isUp) throw error
      }),
    )
  }

  get canStepClock(): boolean {
    return this.#clock !== undefined
  }

  /** Shifts the server's wall clock. The offset persists across restarts. */
  stepClock(ms: number): void {
    if (!this.#clock) throw new Error('stepClock requires the "clock" option')
    this.#clock.step(ms)
  }

  /** Kills the server and removes its files. Idempotent. */
  async end(): Promise<void> {
    await this.kill()
    this.#clock?.close()
    remove(this.#home)
  }

  #commandLine(): string[] {
    const tls = this.#certificates
    return [
      ...['--port', `${this.port}`, '--bind', '127.0.0.1', '--dir', this.directory, '--save', ''],
      ...(this.#password === undefined ? [] : ['--requirepass', this.#password]),
      ...(tls
        ? [
            ...['--tls-port', `${this.tlsPort}`, '--tls-ca-cert-file', tls.caFile, '--tls-auth-clients', 'no'],
            ...['--tls-cert-file', tls.certFile, '--tls-key-file', tls.keyFile],
          ]
        : []),
      ...(this.announcedPort === this.port ? [] : ANNOUNCE_ARGS.flatMap((name) => [name, `${this.announcedPort}`])),
      ...this.#args,
    ]
  }
}

/** Resolves when the server responds. The caller must call `end()`. */
export async function redisServer(options: RedisServerOptions = {}): Promise<RedisServer> {
  for (let attempt = 1; ; attempt++) {
    const ports = { port: await freePort(), tlsPort: options.tls ? await freePort() : undefined }
    const server = new RedisServer(temporaryDirectory('redis'), ports, options)
    try {
      if (options.network) server.announcedPort = await options.network.add(server)
      await server.start()
      return server
    } catch (error) {
      await server.end()
      // Another process may have taken the port in the meantime.
      if (attempt === 3 || !/in use/.test(`${error}`)) throw error
    }
  }
}
