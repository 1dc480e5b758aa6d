/** A real PostgreSQL server of the test's own: its data in a temporary folder, its port free on the loopback interface. */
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

/** Debian keeps them out of the PATH. */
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

/** A command line that runs as whom the server may run as. The kernel ends it with us: a new identity would forget that. */
export const asPostgres = (command: string, args: readonly string[]): [string, string[]] =>
  owner ? ['setpriv', [...AS_POSTGRES, '--pdeathsig', 'KILL', command, ...args]] : [command, [...args]]

const run = (program: string, args: readonly string[]) =>
  promisify(execFile)(...asPostgres(program, args), { cwd: '/' })

/** A folder that the server may write to. */
export function postgresFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), 'holdfast-postgres-'))
  if (owner) chownSync(folder, owner.uid, owner.gid)
  return folder
}

export class PostgresServer {
  readonly port: number
  readonly options: PostgresLaunchOptions
  readonly #home: string
  readonly #settings: readonly string[]
  #clock: SteppedClock | undefined
  #life: Launched | undefined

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
    return this.#life?.pid ?? 0
  }

  url(user = 'postgres', database = 'postgres'): string {
    return `postgres://${user}@127.0.0.1:${this.port}/${database}`
  }

  /** For workers in other processes. */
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
    // It may be ended by what the test does to the server.
    client.on('error', () => {})
    return client
  }

  /** Statements of an administrator, on a connection of their own. The first column of the last one's rows. */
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
    // Hosts that tests make.
    appendFileSync(join(this.#data, 'pg_hba.conf'), 'host all all 10.0.0.0/8 trust\n')
  }

  /** A copy that follows `primary`. */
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

  /** From its next start on it speaks TLS too. The authority that clients have to trust, a PEM file. */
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

  /** Its wall clock is so far from ours, from its next start on. */
  stepClock(ms: number): void {
    this.#clock ??= steppedClock(this.#home)
    this.#clock.step(ms)
  }

  /** Resolves when it answers. */
  async start(): Promise<void> {
    const settings = ['listen_addresses=127.0.0.1', 'unix_socket_directories=', ...this.#settings]
    const args = ['-D', this.#data, '-p', `${this.port}`, ...settings.flatMap((each) => ['-c', each])]
    const until = performance.now() + STARTED_WITHIN_MS
    while (true) {
      if (!this.#life || this.#life.exited)
        this.#life = await launch(...asPostgres(this.program('postgres'), args), this.#clock?.env ?? {})
      if (
        await this.sql('select 1').then(
          () => true,
          () => false,
        )
      )
        return
      if (performance.now() > until)
        throw new Error(`postgres did not answer within ${STARTED_WITHIN_MS} ms: ${this.#life.log()}`)
      // After a kill the last of its old processes have to go before a new one may begin.
      await sleep(20)
    }
  }

  /** `SIGKILL` of the first process; all others go when they notice. */
  async kill(): Promise<void> {
    await this.#life?.signal('SIGKILL')
  }

  /** At once, as after a crash: what was not written is recovered. */
  async stopNow(): Promise<void> {
    await this.#life?.signal('SIGQUIT')
  }

  async promote(): Promise<void> {
    await this.sql('select pg_promote()')
  }

  /** Kills it, and removes all that it left. Idempotent. */
  async end(): Promise<void> {
    await this.stopNow()
    await this.kill()
    this.#clock?.close()
    rmSync(this.#home, { recursive: true, force: true, maxRetries: 10 })
  }
}

/** Resolves when it answers. The caller ends it. */
export async function postgresServer(
  settings: readonly string[] = [],
  options: PostgresLaunchOptions = {},
): Promise<PostgresServer> {
  return made(settings, options, (server) => server.create())
}

/** One that may grant at once: by its own clock it started a minute ago. */
export async function establishedPostgres(options: PostgresLaunchOptions = {}): Promise<PostgresServer> {
  const server = await made([], options, async (young) => {
    await young.create()
    young.stepClock(-60_000)
  })
  server.stepClock(60_000)
  return server
}

/** A streaming standby of `primary`, whose wall clock is so far from ours. */
export async function postgresStandby(primary: PostgresServer, clockMs = 0): Promise<PostgresServer> {
  return made([], primary.options, async (server) => {
    await server.follow(primary)
    if (clockMs !== 0) server.stepClock(clockMs)
  })
}

async function made(
  settings: readonly string[],
  options: PostgresLaunchOptions,
  create: (server: PostgresServer) => Promise<void>,
): Promise<PostgresServer> {
  const server = new PostgresServer(postgresFolder(), await freePort(), settings, options)
  try {
    await create(server)
    await server.start()
    return server
  } catch (error) {
    await server.end()
    throw error
  }
}
