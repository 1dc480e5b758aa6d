/** Launches MariaDB or Oracle MySQL with a temporary data directory, on a loopback port. */
import { realpathSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { bundledDriver, installedDriver } from '../../../src/connect/drivers.js'
import { type SteppedClock, withClock } from './clock.js'
import {
  type Command,
  chownToServer,
  launch,
  remove,
  removeDataDirectory,
  runTool,
  Server,
  temporaryDirectory,
  unprivileged,
  waitUntilReady,
} from './process.js'
import { findProgram } from './programs.js'

/** Small files and buffers make copying the data directory and starting faster. */
const MARIADB_ARGS = ['--innodb-log-file-size=8M', '--innodb-buffer-pool-size=32M']
/** The X plugin would listen on every interface. */
const ORACLE_ARGS = [
  '--innodb-redo-log-capacity=8M',
  '--innodb-buffer-pool-size=32M',
  '--innodb-doublewrite=OFF',
  '--loose-mysqlx=OFF',
]

interface Connection {
  on(event: 'error', listener: () => void): void
  query(text: string): Promise<unknown[]>
  end(): Promise<void>
}

interface Driver {
  createConnectionPromise(config: object): Promise<Connection>
}

export const findMysql = (): string =>
  realpathSync(findProgram(['mariadbd', 'mysqld'], 'mariadb-server', ['/usr/sbin', '/usr/libexec']))

export class MysqlServer extends Server {
  readonly program: string
  readonly isMariadb: boolean
  readonly port: number
  readonly home = chownToServer(temporaryDirectory('mysql'))
  readonly data = join(this.home, 'data')
  /** Applies from the next start. */
  clock: SteppedClock | undefined
  readonly #settings: readonly string[]

  constructor(program: string, port: number, settings: readonly string[]) {
    super()
    this.program = program
    this.isMariadb = basename(program) === 'mariadbd'
    this.port = port
    this.#settings = settings
  }

  /** Connection settings for the root user and the database `test`. */
  get config() {
    return { host: '127.0.0.1', port: this.port, user: 'root', database: 'test' }
  }

  /** Runs statements as root on a new connection. Returns the first column of the last result. */
  sql(...statements: readonly string[]): Promise<string[]> {
    return this.as({}, ...statements)
  }

  #connect(config: object): Promise<Connection> {
    const driver = (installedDriver('mysql2', 3) ?? bundledDriver('mysql2')) as Driver
    return driver.createConnectionPromise({ ...this.config, rowsAsArray: true, ...config })
  }

  /** Runs a statement in a transaction that stays open. `rows` is the number of rows that it changed. */
  async leaveUncommitted(statement: string): Promise<{ rows: number; rollBack(): Promise<void> }> {
    const connection = await this.#connect({})
    // The server may be killed while the transaction is open.
    connection.on('error', () => {})
    await connection.query('BEGIN')
    const [result] = await connection.query(statement)
    return { rows: (result as { affectedRows: number }).affectedRows, rollBack: () => connection.end() }
  }

  async as(config: object, ...statements: readonly string[]): Promise<string[]> {
    const connection = await this.#connect(config)
    try {
      let last: unknown
      for (const statement of statements) [last] = await connection.query(statement)
      return Array.isArray(last) ? last.map((row) => String(row[0])) : []
    } finally {
      await connection.end()
    }
  }

  protected args(home: string): string[] {
    const tuning = this.isMariadb ? MARIADB_ARGS : ORACLE_ARGS
    // Servers that start at the same time would collide in the default temporary directory.
    return ['--no-defaults', `--datadir=${join(home, 'data')}`, `--tmpdir=${home}`, ...tuning]
  }

  protected command(program: string, args: string[]): Command {
    return unprivileged(program, args)
  }

  /** Creates the directory `data` in `home`. */
  async initialize(home = this.home): Promise<void> {
    const args = this.args(chownToServer(home))
    if (this.isMariadb) {
      const installer = findProgram(['mariadb-install-db'], 'mariadb-server', [join(dirname(this.program), '../bin')])
      await runTool(...this.command(installer, [...args, '--auth-root-authentication-method=normal', '--skip-test-db']))
      return
    }
    const script = join(home, 'init.sql')
    const statements = "CREATE USER root@'127.0.0.1';\nGRANT ALL ON *.* TO root@'127.0.0.1' WITH GRANT OPTION;\n"
    writeFileSync(script, statements, { flag: 'wx' })
    args.push('--initialize-insecure', `--init-file=${chownToServer(script)}`)
    await runTool(...this.command(this.program, args))
    // Each copy of the directory generates its own server UUID.
    remove(join(home, 'data', 'auto.cnf'))
  }

  /** Starts the server and waits until it accepts queries. */
  async start(): Promise<void> {
    const network = [`port=${this.port}`, 'bind-address=127.0.0.1', `socket=${join(this.home, 'socket')}`]
    const settings = [...network, 'skip-name-resolve', ...this.#settings].map((each) => `--${each}`)
    const args = [...this.args(this.home), ...settings]
    this.launched = await launch(...this.command(...withClock(this.clock, this.program, args)))
    const createDatabase = () => this.as({ database: '' }, 'create database if not exists test')
    await waitUntilReady(basename(this.program), this.launched, createDatabase)
  }

  /** Kills the server and removes its files. Idempotent. */
  async end(): Promise<void> {
    await this.kill()
    this.clock?.close()
    await removeDataDirectory(this.home)
  }
}
