/** Starts a Redis server on a free loopback port, with a temporary data directory. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { TOOLCHAINS, toolchainBin } from '../toolchains.js'
import { type Certificates, makeCertificates } from './certificates.js'
import { freePort, type Launched, launch } from './launched.js'
import { type RawConnection, type RawOptions, type Reply, rawConnection } from './resp.js'
import { type SteppedClock, steppedClock } from './stepped-clock.js'

const STARTED_WITHIN_MS = 30_000

export interface RedisServerOptions {
  /** Additional arguments, such as `['--appendonly', 'yes']`. */
  readonly args?: readonly string[]
  /** The password of the default user, which `send` also uses. */
  readonly password?: string
  /** Also listens for TLS on a second port. Default `false`. */
  readonly tls?: boolean
  /** Enables `stepClock`. Default `false`. */
  readonly clock?: boolean
  /** Runs this version instead of the `redis-server` on the PATH. */
  readonly toolchain?: 'redis8' | 'valkey9'
}

export interface StartOptions {
  /** Deletes the data directory first. Default `false`. */
  readonly empty?: boolean
  /** Replaces the arguments for this and later starts. */
  readonly args?: readonly string[]
  /** Does not wait until it has loaded its data. Default `false`. */
  readonly loading?: boolean
}

export class RedisServer {
  readonly port: number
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
  #process: Launched | undefined

  constructor(home: string, ports: { port: number; tlsPort: number | undefined }, options: RedisServerOptions) {
    this.port = ports.port
    this.tlsPort = ports.tlsPort
    this.#home = home
    const { toolchain } = options
    this.#program = toolchain ? join(toolchainBin(toolchain), TOOLCHAINS[toolchain].program) : 'redis-server'
    this.directory = join(home, 'data')
    this.#args = options.args ?? []
    this.#password = options.password
    this.#certificates = options.tls ? makeCertificates(home) : undefined
    this.ca = this.#certificates?.ca
    this.#clock = options.clock ? steppedClock(home) : undefined
  }

  /** The process ID, or 0 if the server is not running. */
  get pid(): number {
    return this.#process && !this.#process.exited ? this.#process.pid : 0
  }

  /** `redis://…`, or `rediss://localhost…` with `tls`. */
  url(part: { username?: string; password?: string; database?: number; tls?: boolean } = {}): string {
    const { username = '', password = this.#password, database, tls = false } = part
    const user = password === undefined ? '' : `${encodeURIComponent(username)}:${encodeURIComponent(password)}@`
    const where = tls ? `rediss://${user}localhost:${this.tlsPort}` : `redis://${user}127.0.0.1:${this.port}`
    return database === undefined ? where : `${where}/${database}`
  }

  /** Runs one command on a new connection as the default user. Rejects with the server's error text. */
  async send(...args: (string | number)[]): Promise<Reply> {
    const connection = await this.connection()
    try {
      return await connection.send(...args)
    } finally {
      connection.close()
    }
  }

  connection(options: Partial<RawOptions> = {}): Promise<RawConnection> {
    const password = this.#password === undefined ? {} : { password: this.#password }
    return rawConnection({ port: this.port, ...password, ...options })
  }

  /** Starts the server on the same port and waits until it responds. */
  async start({ empty = false, args, loading = false }: StartOptions = {}): Promise<void> {
    if (this.pid !== 0) throw new Error('the server is running already')
    if (empty) rmSync(this.directory, { recursive: true, force: true })
    mkdirSync(this.directory, { recursive: true })
    this.#args = args ?? this.#args
    const child = await launch(this.#program, this.#commandLine(), this.#clock?.env ?? {})
    this.#process = child
    const until = performance.now() + STARTED_WITHIN_MS
    for (;;) {
      // An authentication or permission error also shows that the server is up.
      const reply = await this.send('PING').catch((error: Error) => error.message)
      if (child.exited) throw new Error(`redis-server ended: ${child.log()}`)
      if (/^(PONG|NOAUTH|NOPERM|WRONGPASS)/.test(`${reply}`)) return
      if (loading && /^LOADING/.test(`${reply}`)) return
      if (performance.now() > until) {
        await child.signal('SIGKILL')
        throw new Error(`redis-server: no response within ${STARTED_WITHIN_MS} ms: ${reply}\n${child.log()}`)
      }
      await sleep(5)
    }
  }

  /** `SIGKILL`; resolves when it is dead. */
  async kill(): Promise<void> {
    await this.#process?.signal('SIGKILL')
  }

  /** Shuts down cleanly with SIGTERM. */
  async stop(): Promise<void> {
    await this.#process?.signal('SIGTERM')
  }

  /** Sends SIGSTOP. The kernel still accepts connections, but the server does not reply. */
  pause(): void {
    this.#process?.pause()
  }

  resume(): void {
    this.#process?.resume()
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
    rmSync(this.#home, { recursive: true, force: true })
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
      ...this.#args,
    ]
  }
}

/** Resolves when the server responds. The caller must call `end()`. */
export async function redisServer(options: RedisServerOptions = {}): Promise<RedisServer> {
  for (let attempt = 1; ; attempt++) {
    const ports = { port: await freePort(), tlsPort: options.tls ? await freePort() : undefined }
    const server = new RedisServer(mkdtempSync(join(tmpdir(), 'holdfast-redis-')), ports, options)
    try {
      await server.start()
      return server
    } catch (error) {
      await server.end()
      // Another process may have taken the port in the meantime.
      if (attempt === 3 || !/in use/.test(`${error}`)) throw error
    }
  }
}

/** Starts a durable server with a persistence marker, so that it has no restart grace period. */
export async function establishedRedis(options: Omit<RedisServerOptions, 'args'> = {}): Promise<RedisServer> {
  const args = ['--appendonly', 'yes', '--appendfsync', 'always', '--no-appendfsync-on-rewrite', 'no']
  const server = await redisServer({ ...options, args })
  await server.send('SET', 'holdfast:fence', '1')
  await server.send('SET', 'holdfast:born', '0'.repeat(40))
  return server
}
