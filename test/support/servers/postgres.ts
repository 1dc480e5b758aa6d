/** Launches PostgreSQL with a temporary data directory, on a free loopback port. */
import { execFile, spawnSync } from 'node:child_process'
import { appendFileSync, chmodSync, chownSync, existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import pg from 'pg'
import { toolchainBin } from '../toolchains.js'
import { makeCertificates } from './certificates.js'
import { copyTemplate } from './data-template.js'
import { freePort, type Launched, launch } from './launched.js'
import { type SteppedClock, steppedClock } from './stepped-clock.js'

const STARTED_WITHIN_MS = 60_000
const PACKAGES = '/usr/lib/postgresql'

/** Finds the server's programs, which Debian does not put on the PATH. */
const programs = (): string => {
  const versions = existsSync(PACKAGES) ? readdirSync(PACKAGES).sort((a, b) => Number(b) - Number(a)) : []
  return versions[0] ? join(PACKAGES, versions[0], 'bin') : ''
}
const INITDB_ARGS = '-A trust -U postgres --no-sync --no-instructions -E UTF8 --locale C --wal-segsize 2'.split(' ')

export interface PostgresLaunchOptions {
  /** Default: the system's PostgreSQL. */
  readonly toolchain?: 'postgres18'
  /** Runs `initdb` instead of copying the template, so that the server has its own system identifier. */
  readonly distinct?: boolean
}

/** The server refuses to run as root. */
const asRoot = process.getuid?.() === 0
const idOf = (flag: string, user: string): number => Number(spawnSync('id', [flag, user], { encoding: 'utf8' }).stdout)
const account = asRoot && idOf('-u', 'postgres') ? 'postgres' : 'nobody'
const owner = asRoot ? { uid: idOf('-u', account), gid: idOf('-g', account) } : null
const AS_POSTGRES = owner ? ['--reuid', `${owner.uid}`, '--regid', `${owner.gid}`, '--clear-groups'] : []

/** Wraps a command to run as the server's user. Changing user clears the parent-death signal, so it is set again. */
export const asPostgres = (command: string, args: readonly string[]): [string, string[]] =>
  owner ? ['setpriv', [...AS_POSTGRES, '--pdeathsig', 'KILL', command, ...args]] : [command, [...args]]

const run = (program: string, args: readonly string[]) =>
  promisify(execFile)(...asPostgres(program, args), { cwd: '/' })

/** Creates a temporary directory that the server's user owns. */
export function postgresDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-postgres-'))
  if (owner) chownSync(directory, owner.uid, owner.gid)
  return directory
}

export class PostgresServer {
  readonly port: number
  readonly options: PostgresLaunchOptions
  readonly #home: string
  readonly #settings: readonly string[]
  #clock: SteppedClock | undefined
  #child: Launched | undefined

  constructor(home: string, port: number, settings: readonly string[], options: PostgresLaunchOptions = {}) {
    this.options = options
    this.#home = home
    this.port = port
    this.#settings = settings
  }

  get #data(): string {
    return join(this.#home, 'data')
  }

  /** The path of a program of this server's version, such as `psql`. */
  program(name: string): string {
    return join(this.options.toolchain ? toolchainBin(this.options.toolchain) : programs(), name)
  }

  get pid(): number {
    return this.#child?.pid ?? 0
  }

  url(user = 'postgres', database = 'postgres'): string {
    return `postgres://${user}@127.0.0.1:${this.port}/${database}`
  }

  /** Connection settings for worker processes. */
  get database() {
    const config = { host: '127.0.0.1', port: this.port, user: 'postgres', database: 'postgres' }
    return { kind: 'postgres', config, url: this.url() } as const
  }

  client(config: pg.ClientConfig = {}): pg.Client {
    const client = new pg.Client({
      host: '127.0.0.1',
      port: this.port,
      user: 'postgres',
      database: 'postgres',
      ...config,
    })
    // Tests may kill the server while this client is connected.
    client.on('error', () => {})
    return client
  }

  /** Runs statements as the superuser on a new connection. Returns the first column of the last result. */
  async sql(text: string, config: pg.ClientConfig = {}): Promise<string[]> {
    const client = this.client(config)
    await client.connect()
    try {
      const result = (await client.query({ text, rowMode: 'array' })) as unknown as
        | { rows: unknown[][] }
        | { rows: unknown[][] }[]
      const last = Array.isArray(result) ? result.at(-1) : result
      return last?.rows.map(([value]) => String(value)) ?? []
    } finally {
      await client.end()
    }
  }

  async create(): Promise<void> {
    const initialize = (home: string) => {
      if (owner) chownSync(home, owner.uid, owner.gid)
      return run(this.program('initdb'), ['-D', join(home, 'data'), ...INITDB_ARGS])
    }
    if (this.options.distinct) await initialize(this.#home)
    else await copyTemplate({ program: this.program('postgres'), args: INITDB_ARGS, initialize }, this.#data)
    // Admit clients in the network namespaces that tests create.
    appendFileSync(join(this.#data, 'pg_hba.conf'), 'host all all 10.0.0.0/8 trust\n')
  }

  /** Initializes the data directory as a streaming standby of `primary`. */
  async follow(primary: PostgresServer): Promise<void> {
    await run(this.program('pg_basebackup'), [
      '-d',
      primary.url(),
      '-D',
      this.#data,
      '-R',
      '-X',
      'stream',
      '-c',
      'fast',
      '--no-sync',
    ])
  }

  /** Enables TLS from the next start. Returns the path of the CA certificate. */
  useTls(): string {
    const { caFile, certFile, keyFile } = makeCertificates(this.#home)
    if (owner) for (const file of [certFile, keyFile]) chownSync(file, owner.uid, owner.gid)
    chmodSync(keyFile, 0o600)
    this.configure('ssl = on', `ssl_cert_file = '${certFile}'`, `ssl_key_file = '${keyFile}'`)
    return caFile
  }

  configure(...lines: readonly string[]): void {
    appendFileSync(join(this.#data, 'postgresql.conf'), `${lines.join('\n')}\n`)
  }

  /** Shifts the server's wall clock. The first call takes effect at the next start. */
  stepClock(ms: number): void {
    this.#clock ??= steppedClock(this.#home)
    this.#clock.step(ms)
  }

  /** Starts the server and waits until it accepts queries. */
  async start(): Promise<void> {
    const settings = ['listen_addresses=127.0.0.1', 'unix_socket_directories=', ...this.#settings]
    const args = ['-D', this.#data, '-p', `${this.port}`, ...settings.flatMap((each) => ['-c', each])]
    const until = performance.now() + STARTED_WITHIN_MS
    while (true) {
      if (!this.#child || this.#child.exited)
        this.#child = await launch(...asPostgres(this.program('postgres'), args), this.#clock?.env ?? {})
      if (
        await this.sql('select 1').then(
          () => true,
          () => false,
        )
      )
        return
      if (performance.now() > until)
        throw new Error(`postgres did not start within ${STARTED_WITHIN_MS} ms: ${this.#child.log()}`)
      // After a kill, startup fails until all the old backends have exited.
      await sleep(20)
    }
  }

  /** Sends `SIGKILL` to the postmaster. The backends exit when they notice. */
  async kill(): Promise<void> {
    await this.#child?.signal('SIGKILL')
  }

  /** Performs an immediate shutdown, so the next start runs crash recovery. */
  async stopNow(): Promise<void> {
    await this.#child?.signal('SIGQUIT')
  }

  async promote(): Promise<void> {
    await this.sql('select pg_promote()')
  }

  /** Kills the server and removes its files. Idempotent. */
  async end(): Promise<void> {
    await this.stopNow()
    await this.kill()
    this.#clock?.close()
    rmSync(this.#home, { recursive: true, force: true, maxRetries: 10 })
  }
}

/** Creates and starts a server. The caller must call `end()`. */
export async function postgresServer(
  settings: readonly string[] = [],
  options: PostgresLaunchOptions = {},
): Promise<PostgresServer> {
  return createAndStart(settings, options, (server) => server.create())
}

/** Starts a server that reports a minute of uptime, so that the default restart grace period has passed. */
export async function establishedPostgres(options: PostgresLaunchOptions = {}): Promise<PostgresServer> {
  const server = await createAndStart([], options, async (created) => {
    await created.create()
    created.stepClock(-60_000)
  })
  server.stepClock(60_000)
  return server
}

/** Starts a streaming standby of `primary`, with its wall clock shifted by `clockMs`. */
export async function postgresStandby(primary: PostgresServer, clockMs = 0): Promise<PostgresServer> {
  return createAndStart([], primary.options, async (server) => {
    await server.follow(primary)
    if (clockMs !== 0) server.stepClock(clockMs)
  })
}

async function createAndStart(
  settings: readonly string[],
  options: PostgresLaunchOptions,
  create: (server: PostgresServer) => Promise<void>,
): Promise<PostgresServer> {
  const server = new PostgresServer(postgresDirectory(), await freePort(), settings, options)
  try {
    await create(server)
    await server.start()
    return server
  } catch (error) {
    await server.end()
    throw error
  }
}
