/** PostgreSQL and MySQL, with session locks or tables. A replica is started for each failover. */
import { join } from 'node:path'
import type { CheckName } from '../history.js'
import { faketimeClock, type SteppedClock } from '../servers/clock.js'
import { findMysql, MysqlServer } from '../servers/mysql.js'
import { freePort } from '../servers/ports.js'
import { findPostgres, PostgresServer } from '../servers/postgres.js'
import { remove, runTool, temporaryDirectory, unprivileged } from '../servers/process.js'
import { delay, until } from '../time.js'
import { clockStep, type Deployment, maxTtl, NO_FAKETIME, type ServerFault } from './deployment.js'

type Locks = 'session' | 'table'

interface Engine<Server> {
  createClock(): SteppedClock | undefined
  readonly failoverWaives: readonly CheckName[]
  create(port: number): Server
  url(server: Server): string
  crash(server: Server): Promise<void>
  /** Starts `replica` and waits until it has caught up. `reset` gives a server an empty data directory. */
  replicate(replica: Server, primary: Server, reset: (server: Server) => Promise<unknown>): Promise<void>
  promote(replica: Server): Promise<unknown>
}

export function launchPostgres(ttlMs: number, locks: Locks, clockFor = faketimeClock): Promise<Deployment> {
  const bin = findPostgres()
  return launchSql<PostgresServer>(ttlMs, locks, {
    createClock: () => clockFor(join(bin, 'postgres')),
    // The session store detects a promotion and observes its grace period.
    failoverWaives: locks === 'session' ? ['once'] : ['exclusion', 'once'],
    create: (port) => new PostgresServer(bin, port, ['shared_buffers=16MB', 'dynamic_shared_memory_type=mmap']),
    url: (server) => `${server.url()}?sslmode=disable&`,
    crash: (server) => server.stopNow(),
    replicate: (replica, primary) => replica.follow(primary).then(() => replica.start()),
    promote: (replica) => replica.promote(),
  })
}

export function launchMysql(ttlMs: number, locks: Locks, clockFor = faketimeClock): Promise<Deployment> {
  const program = findMysql()
  const replication = ['log-bin=binlog', 'sync-binlog=1', 'binlog-format=ROW', 'log-slave-updates']
  return launchSql<MysqlServer>(ttlMs, locks, {
    createClock: () => clockFor(program),
    failoverWaives: locks === 'session' ? ['exclusion', 'fences', 'once'] : ['exclusion', 'once'],
    create: (port) => new MysqlServer(program, port, [`server-id=${port}`, ...replication]),
    url: ({ port }) => `mysql://root@127.0.0.1:${port}/test?`,
    crash: (server) => server.kill(),
    async replicate(replica, primary, reset) {
      await reset(replica)
      await replica.start()
      const [source, word] = replica.isMariadb ? ['MASTER', 'MASTER'] : ['REPLICATION SOURCE', 'SOURCE']
      const address = `${word}_HOST = '127.0.0.1', ${word}_PORT = ${primary.port}, ${word}_USER = 'root'`
      // Replaying the whole binary log is much faster without a disk flush for each commit.
      const flush = (on: number) => `SET GLOBAL sync_binlog = ${on}, GLOBAL innodb_flush_log_at_trx_commit = ${on}`
      await replica.sql(flush(0), `CHANGE ${source} TO ${address}`, 'START REPLICA')
      const marker = `caught_up_${replica.port}`
      await primary.sql(`CREATE DATABASE ${marker}`)
      await until('the replica has caught up', async () => (await replica.sql('SHOW DATABASES')).includes(marker))
      await replica.sql(flush(1))
    },
    promote: (replica) => replica.sql('STOP REPLICA', 'RESET REPLICA ALL'),
  })
}

async function launchSql<Server extends PostgresServer | MysqlServer>(
  ttlMs: number,
  locks: Locks,
  engine: Engine<Server>,
): Promise<Deployment> {
  const create = async () => Object.assign(engine.create(await freePort()), { clock: engine.createClock() })
  const template = temporaryDirectory('template')
  const reset = ({ data }: Server) => {
    remove(data)
    return runTool(...unprivileged('cp', ['-Rp', join(template, 'data'), data]))
  }
  let primary: Server = await create()
  let replica = primary
  await primary.initialize(template)
  await reset(primary)
  await primary.start()

  const restart =
    (empty: boolean): ServerFault['inject'] =>
    async (_key, _random, downMs = 0) => {
      await engine.crash(primary)
      await delay(downMs)
      if (empty) await reset(primary)
      await primary.start()
      return undefined
    }
  return {
    urls: [`${engine.url(primary)}locks=${locks}&${maxTtl(ttlMs)}`],
    ttlMs,
    faults: {
      restart: { inject: restart(false) },
      'restart-empty': {
        waives: locks === 'session' ? ['fences', 'once'] : ['exclusion', 'fences', 'once'],
        inject: restart(true),
      },
      failover: {
        waives: engine.failoverWaives,
        async prepare() {
          replica = await create()
          await engine.replicate(replica, primary, reset)
        },
        async inject() {
          const old = primary
          await engine.crash(old)
          await engine.promote(replica)
          primary = replica
          return () => old.end()
        },
      },
      'clock-step': primary.clock ? clockStep(ttlMs, async () => (ms) => primary.clock?.step(ms)) : NO_FAKETIME,
    },
    route: () => ({ host: '127.0.0.1', port: primary.port }),
    end: () => Promise.all([primary.end(), replica.end()]).then(() => remove(template)),
  }
}
