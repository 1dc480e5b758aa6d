/** Adds data templates, TLS, the clock shim and other server versions to the PostgreSQL launcher. */
import { appendFileSync, chmodSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import pg from 'pg'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { findPostgres, INITDB_ARGS, PostgresServer as Launcher } from '../../../lab/torture/servers/postgres.js'
import { chownToServer, temporaryDirectory, unprivileged } from '../../../lab/torture/servers/process.js'
import { toolchainBin } from '../host/toolchains.js'
import { makeCertificates } from './certificates.js'
import { copyTemplate } from './data-template.js'
import { steppedClock } from './stepped-clock.js'

export interface PostgresLaunchOptions {
  /** Default: the system's PostgreSQL. */
  readonly toolchain?: 'postgres14' | 'postgres18'
  /** Runs `initdb` instead of copying the template, so that the server has its own system identifier. */
  readonly distinct?: boolean
}

/** Creates a temporary directory that the server's user owns. */
export const postgresDirectory = (): string => chownToServer(temporaryDirectory('postgres'))

export class PostgresServer extends Launcher {
  readonly options: PostgresLaunchOptions

  constructor(port: number, settings: readonly string[], options: PostgresLaunchOptions) {
    super(options.toolchain ? toolchainBin(options.toolchain) : findPostgres(), port, settings)
    this.options = options
  }

  /** Connection settings for worker processes. */
  get database() {
    return { kind: 'postgres', config: this.config, url: this.url() } as const
  }

  client(config: pg.ClientConfig = {}): pg.Client {
    const client = new pg.Client({ ...this.config, ...config })
    // Tests may kill the server while this client is connected.
    client.on('error', () => {})
    return client
  }

  async create(): Promise<void> {
    const initialize = (home: string) => this.initialize(home)
    if (this.options.distinct) await initialize(this.home)
    else
      await copyTemplate(
        { program: this.program('postgres'), args: unprivileged('initdb', INITDB_ARGS)[1], initialize },
        this.data,
      )
  }

  /** Enables TLS from the next start. Returns the path of the CA certificate. */
  useTls(): string {
    const { caFile, certFile, keyFile } = makeCertificates(this.home)
    for (const file of [certFile, keyFile]) chownToServer(file)
    chmodSync(keyFile, 0o600)
    this.configure('ssl = on', `ssl_cert_file = '${certFile}'`, `ssl_key_file = '${keyFile}'`)
    return caFile
  }

  /** A clean shutdown that, unlike `stop()`, does not wait for clients to disconnect. */
  async stopFast(): Promise<void> {
    await this.launched?.signal('SIGINT')
  }

  configure(...lines: readonly string[]): void {
    appendFileSync(join(this.data, 'postgresql.conf'), `${lines.join('\n')}\n`)
  }

  /** Shifts the server's wall clock. The first call takes effect at the next start. */
  stepClock(ms: number): void {
    this.clock ??= steppedClock(this.home)
    this.clock.step(ms)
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
  // The statistics date from initdb, which may have just run, and a recent reset looks like crash recovery.
  await server.sql("select pg_stat_reset_shared(unnest(array['wal', 'bgwriter', 'archiver']))")
  server.stepClock(60_000)
  return server
}

/** Starts a server that has been promoted once, and so is on its second timeline. */
export async function promotedPostgres(): Promise<PostgresServer> {
  const server = await postgresServer()
  await promoteInPlace(server)
  return server
}

/** Restarts a server as a standby, and promotes it. */
export async function promoteInPlace(server: PostgresServer): Promise<void> {
  await server.stopNow()
  writeFileSync(join(server.data, 'standby.signal'), '')
  await server.start()
  await server.promote()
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
  const server = new PostgresServer(await freePort(), settings, options)
  try {
    await create(server)
    await server.start()
    return server
  } catch (error) {
    await server.end()
    throw error
  }
}
