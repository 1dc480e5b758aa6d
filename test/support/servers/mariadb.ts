/** A real MariaDB server of the test's own: its data in a temporary folder, its port free on the loopback interface. */
import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { type ConnectionOptions, createConnection, createPool, type Pool, type PoolOptions } from 'mysql2/promise'
import { freePort, type Launched, launch } from './launched.js'
import { type SteppedClock, steppedClock } from './stepped-clock.js'

const STARTED_WITHIN_MS = 30_000
/** It refuses to run as root unless that is said. */
const AS = process.getuid?.() === 0 ? ['--user=root'] : []

export class MariadbServer {
  readonly port: number
  readonly #home: string
  readonly #settings: readonly string[]
  #clock: SteppedClock | undefined
  #life: Launched | undefined

  constructor(home: string, port: number, settings: readonly string[]) {
    this.#home = home
    this.port = port
    this.#settings = settings
  }

  /** For clients: as the administrator, in the database `test`. */
  get config() {
    return { host: '127.0.0.1', port: this.port, user: 'root', database: 'test' }
  }

  /** For workers in other processes, and on other hosts. */
  get database() {
    const config = { ...this.config, user: 'app' }
    return { kind: 'mysql', config, url: `mysql://app@127.0.0.1:${this.port}/test` } as const
  }

  pool(options: PoolOptions = {}): Pool {
    return createPool({ ...this.config, ...options })
  }

  /** Statements of an administrator, on a connection of their own. The first column of the last one's rows. */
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

  async create(): Promise<void> {
    const args = [
      '--auth-root-authentication-method=normal',
      '--skip-test-db',
      `--datadir=${join(this.#home, 'data')}`,
      `--tmpdir=${this.#home}`,
    ]
    await promisify(execFile)('mariadb-install-db', ['--no-defaults', ...AS, ...args])
  }

  /** Resolves when it answers. */
  async start(): Promise<void> {
    const settings = [
      'bind-address=127.0.0.1',
      'skip-name-resolve',
      `socket=${join(this.#home, 'socket')}`,
      ...this.#settings,
    ]
    const args = [
      '--no-defaults',
      ...AS,
      `--datadir=${join(this.#home, 'data')}`,
      // Several that start at once would meet in the usual place.
      `--tmpdir=${this.#home}`,
      `--port=${this.port}`,
      ...settings.map((each) => `--${each}`),
    ]
    const life = await launch('mariadbd', args, this.#clock?.env ?? {})
    this.#life = life
    const until = performance.now() + STARTED_WITHIN_MS
    const create = () => this.as({ database: '' }, 'create database if not exists test')
    while (
      !(await create().then(
        () => true,
        () => false,
      ))
    ) {
      if (life.exited || performance.now() > until) throw new Error(`mariadbd did not answer: ${life.log()}`)
      await sleep(20)
    }
    await this.sql("create user if not exists app@'%'", "grant all on *.* to app@'%'")
  }

  /** Its wall clock is so far from ours, from its next start on. */
  stepClock(ms: number): void {
    this.#clock ??= steppedClock(this.#home)
    this.#clock.step(ms)
  }

  async kill(): Promise<void> {
    await this.#life?.signal('SIGKILL')
  }

  /** Kills it, and removes all that it left. Idempotent. */
  async end(): Promise<void> {
    await this.kill()
    this.#clock?.close()
    rmSync(this.#home, { recursive: true, force: true, maxRetries: 10 })
  }
}

/** Resolves when it answers. The caller ends it. */
export async function mariadbServer(settings: readonly string[] = [], clockMs = 0): Promise<MariadbServer> {
  const server = new MariadbServer(mkdtempSync(join(tmpdir(), 'holdfast-mariadb-')), await freePort(), settings)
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

/** One that may grant at once: by its own clock it started a minute ago. */
export async function establishedMariadb(): Promise<MariadbServer> {
  const server = await mariadbServer([], -60_000)
  server.stepClock(60_000)
  return server
}
