/** Launches PostgreSQL with a temporary data directory, on a loopback port. */
import { realpathSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { bundledDriver, installedDriver } from '../../../src/connect/drivers.js'
import { delay, now } from '../time.js'
import { type SteppedClock, withClock } from './clock.js'
import {
  chownToServer,
  launch,
  removeDataDirectory,
  runTool,
  Server,
  temporaryDirectory,
  unprivileged,
  waitUntilReady,
} from './process.js'
import { findProgram, inEachEntry } from './programs.js'

export const INITDB_ARGS = '-A trust -U postgres --no-sync --no-instructions -E UTF8 --locale C --wal-segsize 2'.split(
  ' ',
)
const BACKENDS_EXIT_WITHIN_MS = 60_000

interface QueryResult {
  readonly rows: unknown[][]
  readonly rowCount: number
}

interface Client {
  on(event: 'error', listener: () => void): void
  connect(): Promise<void>
  query(query: object): Promise<QueryResult | QueryResult[]>
  end(): Promise<void>
}

/** Returns the directory of the server's programs, which Debian does not put on the PATH. */
export const findPostgres = (): string =>
  dirname(realpathSync(findProgram(['postgres'], 'postgresql', inEachEntry('/usr/lib/postgresql', 'bin'))))

export class PostgresServer extends Server {
  readonly port: number
  readonly home = chownToServer(temporaryDirectory('postgres'))
  readonly data = join(this.home, 'data')
  /** Applies from the next start. */
  clock: SteppedClock | undefined
  readonly #bin: string
  readonly #settings: readonly string[]

  constructor(bin: string, port: number, settings: readonly string[]) {
    super()
    this.#bin = bin
    this.port = port
    this.#settings = settings
  }

  /** The path of a program of this server's version, such as `psql`. */
  program(name: string): string {
    return join(this.#bin, name)
  }

  url(user = 'postgres', database = 'postgres'): string {
    return `postgres://${user}@127.0.0.1:${this.port}/${database}`
  }

  /** Connection settings for the superuser. */
  get config() {
    return { host: '127.0.0.1', port: this.port, user: 'postgres', database: 'postgres' }
  }

  async #connect(config: object): Promise<Client> {
    const pg = (installedDriver('pg', 8) ?? bundledDriver('pg')) as { Client: new (config: object) => Client }
    const client = new pg.Client({ ...this.config, ssl: false, ...config })
    // The server may be killed while this client is connected.
    client.on('error', () => {})
    await client.connect()
    return client
  }

  /** Runs a statement in a transaction that stays open. `rows` is the number of rows that it changed. */
  async leaveUncommitted(statement: string): Promise<{ rows: number; rollBack(): Promise<void> }> {
    const client = await this.#connect({})
    const results = [await client.query({ text: `BEGIN; ${statement}` })].flat()
    return { rows: results.at(-1)?.rowCount ?? 0, rollBack: () => client.end() }
  }

  /** Runs statements as the superuser on a new connection. Returns the first column of the last result. */
  async sql(text: string, config: object = {}): Promise<string[]> {
    const client = await this.#connect(config)
    try {
      const results = [await client.query({ text, rowMode: 'array' })].flat()
      return results.at(-1)?.rows.map(([value]) => String(value)) ?? []
    } finally {
      await client.end()
    }
  }

  /** Creates the directory `data` in `home`. */
  async initialize(home = this.home): Promise<void> {
    await runTool(...unprivileged(this.program('initdb'), ['-D', join(chownToServer(home), 'data'), ...INITDB_ARGS]))
  }

  /** Initializes the data directory as a streaming standby of the server on `port`. */
  async follow({ port }: { readonly port: number }): Promise<void> {
    const args = [
      '-d',
      `postgres://postgres@127.0.0.1:${port}/postgres`,
      '-D',
      this.data,
      '-R',
      '-X',
      'stream',
      '-c',
      'fast',
      '--no-sync',
    ]
    await runTool(...unprivileged(this.program('pg_basebackup'), args))
  }

  /** Starts the server and waits until it accepts queries. */
  async start(): Promise<void> {
    const settings = ['listen_addresses=127.0.0.1', 'unix_socket_directories=', ...this.#settings]
    const args = ['-D', this.data, '-p', `${this.port}`, ...settings.flatMap((each) => ['-c', each])]
    const command = unprivileged(...withClock(this.clock, this.program('postgres'), args))
    // After a kill, startup fails until all the old backends have exited.
    const deadline = now() + (this.launched ? BACKENDS_EXIT_WITHIN_MS : 0)
    for (; ; await delay(20)) {
      if (!this.launched || this.launched.exited) this.launched = await launch(...command, {}, 'SIGQUIT')
      try {
        return await waitUntilReady('postgres', this.launched, () => this.sql('select 1'))
      } catch (error) {
        if (now() > deadline) throw error
      }
    }
  }

  /** Performs an immediate shutdown, so the next start runs crash recovery. */
  async stopNow(): Promise<void> {
    await this.launched?.signal('SIGQUIT')
  }

  /** `pg_promote()` would hold a snapshot, which can block the very replay that it waits for. */
  async promote(): Promise<void> {
    await runTool(...unprivileged(this.program('pg_ctl'), ['promote', '--wait', '-D', this.data]))
  }

  /** Stops the server and removes its files. Idempotent. */
  async end(): Promise<void> {
    await this.stopNow()
    this.clock?.close()
    await removeDataDirectory(this.home)
  }
}
