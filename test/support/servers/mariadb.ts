/** Launches MariaDB or Oracle MySQL with a temporary data directory, on a free loopback port. */
import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { type ConnectionOptions, createConnection, createPool, type Pool, type PoolOptions } from 'mysql2/promise'
import { toolchainBin } from '../toolchains.js'
import { copyTemplate } from './data-template.js'
import { freePort, type Launched, launch } from './launched.js'
import { type SteppedClock, steppedClock } from './stepped-clock.js'

const STARTED_WITHIN_MS = 90_000
/** The server runs as root only if explicitly configured to. */
const USER_ARGS = process.getuid?.() === 0 ? ['--user=root'] : []

export type MysqlFlavor = 'mariadb' | 'mysql8' | 'mysql9'

/** Small files and buffers make copying the template and starting faster. */
const MARIADB_ARGS = ['--innodb-log-file-size=8M', '--innodb-buffer-pool-size=32M']
/** The X plugin would listen on every interface. */
const ORACLE_ARGS = [
  '--innodb-redo-log-capacity=8M',
  '--innodb-buffer-pool-size=32M',
  '--innodb-doublewrite=OFF',
  '--loose-mysqlx=OFF',
]

export class MariadbServer {
  readonly port: number
  readonly flavor: MysqlFlavor
  readonly #home: string
  readonly #settings: readonly string[]
  #clock: SteppedClock | undefined
  #child: Launched | undefined

  constructor(home: string, port: number, settings: readonly string[], flavor: MysqlFlavor = 'mariadb') {
    this.flavor = flavor
    this.#home = home
    this.port = port
    this.#settings = settings
  }

  /** Connection settings for the root user and the database `test`. */
  get config() {
    return { host: '127.0.0.1', port: this.port, user: 'root', database: 'test' }
  }

  /** Connection settings for worker processes, which may be in another network namespace. */
  get database() {
    const config = { ...this.config, user: 'app' }
    return { kind: 'mysql', config, url: `mysql://app@127.0.0.1:${this.port}/test` } as const
  }

  pool(options: PoolOptions = {}): Pool {
    return createPool({ ...this.config, ...options })
  }

  /** Runs statements as root on a new connection. Returns the first column of the last result. */
  async sql(...statements: readonly string[]): Promise<string[]> {
    return this.as({}, ...statements)
  }

  async as(config: ConnectionOptions, ...statements: readonly string[]): Promise<string[]> {
    const connection = await createConnection({ ...this.config, rowsAsArray: true, ...config })
    try {
      let last: unknown
      for (const statement of statements) [last] = await connection.query(statement)
      return Array.isArray(last) ? last.map((row) => String(row[0])) : []
    } finally {
      await connection.end()
    }
  }

  /** The command-line client that matches the server. */
  get clientProgram(): string {
    return this.flavor === 'mariadb' ? 'mariadb' : join(toolchainBin(this.flavor), 'mysql')
  }

  get #program(): string {
    return this.flavor === 'mariadb' ? 'mariadbd' : join(toolchainBin(this.flavor), 'mysqld')
  }

  #args(home: string): string[] {
    const tuning = this.flavor === 'mariadb' ? MARIADB_ARGS : ORACLE_ARGS
    // Servers that start at the same time would collide in the default temporary directory.
    return ['--no-defaults', ...USER_ARGS, `--datadir=${join(home, 'data')}`, `--tmpdir=${home}`, ...tuning]
  }

  async create(): Promise<void> {
    const run = promisify(execFile)
    const initialize = async (home: string) => {
      const args = this.#args(home)
      if (this.flavor === 'mariadb') {
        await run('mariadb-install-db', [...args, '--auth-root-authentication-method=normal', '--skip-test-db'])
        return
      }
      const script = join(home, 'init.sql')
      writeFileSync(script, "CREATE USER root@'127.0.0.1';\nGRANT ALL ON *.* TO root@'127.0.0.1' WITH GRANT OPTION;\n")
      await run(this.#program, [...args, '--initialize-insecure', `--init-file=${script}`])
      // Each copy generates its own server UUID.
      rmSync(join(home, 'data', 'auto.cnf'))
    }
    await copyTemplate({ program: this.#program, args: this.#args(''), initialize }, join(this.#home, 'data'))
  }

  /** Starts the server and waits until it accepts queries. */
  async start(): Promise<void> {
    const settings = [
      'bind-address=127.0.0.1',
      'skip-name-resolve',
      `socket=${join(this.#home, 'socket')}`,
      ...this.#settings,
    ]
    const args = [...this.#args(this.#home), `--port=${this.port}`, ...settings.map((each) => `--${each}`)]
    const child = await launch(this.#program, args, this.#clock?.env ?? {})
    this.#child = child
    const until = performance.now() + STARTED_WITHIN_MS
    const create = () => this.as({ database: '' }, 'create database if not exists test')
    while (
      !(await create().then(
        () => true,
        () => false,
      ))
    ) {
      if (child.exited || performance.now() > until) throw new Error(`${this.flavor} did not start: ${child.log()}`)
      await sleep(50)
    }
    await this.sql("create user if not exists app@'%'", "grant all on *.* to app@'%'")
  }

  /** Shifts the server's wall clock. The first call takes effect at the next start. */
  stepClock(ms: number): void {
    this.#clock ??= steppedClock(this.#home)
    this.#clock.step(ms)
  }

  async kill(): Promise<void> {
    await this.#child?.signal('SIGKILL')
  }

  /** Kills the server and removes its files. Idempotent. */
  async end(): Promise<void> {
    await this.kill()
    this.#clock?.close()
    rmSync(this.#home, { recursive: true, force: true, maxRetries: 10 })
  }
}

/** Creates and starts a server. The caller must call `end()`. */
export async function mysqlServer(
  flavor: MysqlFlavor,
  settings: readonly string[] = [],
  clockMs = 0,
): Promise<MariadbServer> {
  const server = new MariadbServer(
    mkdtempSync(join(tmpdir(), `holdfast-${flavor}-`)),
    await freePort(),
    settings,
    flavor,
  )
  try {
    await server.create()
    if (clockMs !== 0) server.stepClock(clockMs)
    await server.start()
    return server
  } catch (error) {
    await server.end()
    throw error
  }
}

/** Starts a server that reports a minute of uptime, so that the default restart grace period has passed. */
export async function establishedMysql(flavor: MysqlFlavor): Promise<MariadbServer> {
  const server = await mysqlServer(flavor, [], -60_000)
  server.stepClock(60_000)
  return server
}

export function mariadbServer(settings: readonly string[] = [], clockMs = 0): Promise<MariadbServer> {
  return mysqlServer('mariadb', settings, clockMs)
}

export function establishedMariadb(): Promise<MariadbServer> {
  return establishedMysql('mariadb')
}
