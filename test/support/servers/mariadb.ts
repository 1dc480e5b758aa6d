/** Adds data templates, the clock shim and other server versions to the MySQL launcher. */
import { join } from 'node:path'
import { createPool, type Pool, type PoolOptions } from 'mysql2/promise'
import { findMysql, MysqlServer } from '../../../lab/torture/servers/mysql.js'
import { freePort } from '../../../lab/torture/servers/ports.js'
import type { Command } from '../../../lab/torture/servers/process.js'
import { toolchainBin } from '../host/toolchains.js'
import { copyTemplate } from './data-template.js'
import { steppedClock } from './stepped-clock.js'

/** The server runs as root only if explicitly configured to. */
const USER_ARGS = process.getuid?.() === 0 ? ['--user=root'] : []

export type MysqlFlavor = 'mariadb' | 'mysql8' | 'mysql9'

export class MariadbServer extends MysqlServer {
  readonly flavor: MysqlFlavor

  constructor(port: number, settings: readonly string[], flavor: MysqlFlavor) {
    super(flavor === 'mariadb' ? findMysql() : join(toolchainBin(flavor), 'mysqld'), port, settings)
    this.flavor = flavor
  }

  /** Connection settings for worker processes. */
  get database() {
    const config = { ...this.config, user: 'app' }
    return { kind: 'mysql', config, url: `mysql://app@127.0.0.1:${this.port}/test` } as const
  }

  pool(options: PoolOptions = {}): Pool {
    return createPool({ ...this.config, ...options })
  }

  /** The command-line client that matches the server. */
  get clientProgram(): string {
    return this.flavor === 'mariadb' ? 'mariadb' : join(toolchainBin(this.flavor), 'mysql')
  }

  /** Runs the server as the current user, so that it can read the tests' certificates. */
  protected override command(program: string, args: string[]): Command {
    return [program, [...args, ...USER_ARGS]]
  }

  async create(): Promise<void> {
    const initialize = (home: string) => this.initialize(home)
    await copyTemplate({ program: this.program, args: this.args(''), initialize }, this.data)
  }

  override async start(): Promise<void> {
    await super.start()
    await this.sql("create user if not exists app@'%'", "grant all on *.* to app@'%'")
  }

  /** Shifts the server's wall clock. The first call takes effect at the next start. */
  stepClock(ms: number): void {
    this.clock ??= steppedClock(this.home)
    this.clock.step(ms)
  }
}

/** Creates and starts a server. The caller must call `end()`. */
export async function mysqlServer(
  flavor: MysqlFlavor,
  settings: readonly string[] = [],
  clockMs = 0,
): Promise<MariadbServer> {
  const server = new MariadbServer(await freePort(), settings, flavor)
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
