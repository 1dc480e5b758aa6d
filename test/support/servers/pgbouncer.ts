import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { type Launched, launch, unprivileged } from '../../../lab/torture/servers/process.js'
import { type PostgresServer, postgresDirectory } from './postgres.js'

const PROGRAM = '/usr/sbin/pgbouncer'

export interface Pgbouncer {
  readonly port: number
  end(): Promise<void>
}

/** Starts PgBouncer in front of `server`, with at most `size` server connections. */
export async function pgbouncer(
  server: PostgresServer,
  mode: 'session' | 'transaction' | 'statement',
  size = 50,
): Promise<Pgbouncer> {
  const [directory, port] = [postgresDirectory(), await freePort()]
  const settings = [
    '[databases]',
    `postgres = host=127.0.0.1 port=${server.port} user=postgres`,
    // Other databases are reached as an ordinary role, which the test creates.
    `* = host=127.0.0.1 port=${server.port} user=app`,
    '[pgbouncer]',
    'listen_addr = 127.0.0.1',
    `listen_port = ${port}`,
    'unix_socket_dir =',
    'auth_type = any',
    `pool_mode = ${mode}`,
    `default_pool_size = ${size}`,
    'ignore_startup_parameters = extra_float_digits,options',
  ]
  const file = join(directory, 'pgbouncer.ini')
  writeFileSync(file, `${settings.join('\n')}\n`)
  const child: Launched = await launch(...unprivileged(PROGRAM, [file]), {})
  const isReady = () =>
    server.sql('select 1', { port }).then(
      () => true,
      () => false,
    )
  for (const until = performance.now() + 10_000; !(await isReady()); await sleep(10))
    if (performance.now() > until || child.exited) throw new Error(`pgbouncer did not start: ${child.log()}`)
  return {
    port,
    async end() {
      await child.signal('SIGKILL')
      rmSync(directory, { recursive: true, force: true })
    },
  }
}
