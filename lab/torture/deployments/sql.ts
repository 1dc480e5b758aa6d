/** PostgreSQL and MySQL, with session locks or tables. A replica is started for each fault that needs one. */
import { join } from 'node:path'
import type { Key } from '../../../src/store.js'
import { PROMOTION_WAIT, promotionWaitMs } from '../../../src/stores/shared/promotion-wait.js'
import { VALID_MS as SERVER_CHECK_VALID_MS } from '../../../src/stores/sql-table/requests/server-checks.js'
import type { CheckName } from '../history.js'
import { faketimeClock, type SteppedClock } from '../servers/clock.js'
import { findMysql, MysqlServer } from '../servers/mysql.js'
import { freePort } from '../servers/ports.js'
import { findPostgres, PostgresServer } from '../servers/postgres.js'
import { remove, runTool, temporaryDirectory, unprivileged } from '../servers/process.js'
import { delay, until } from '../time.js'
import {
  clockStep,
  type Deployment,
  gracePeriodMs,
  maxTtl,
  NO_FAKETIME,
  NO_TABLE,
  ONE_SERVER,
  readOnlyPeriod,
  type ServerFault,
} from './deployment.js'
import type { Relayed } from './replication.js'
import { type Promises, type SqlPair, sqlReplication } from './sql-replication.js'

type Locks = 'session' | 'table'

interface Engine<Server> {
  createClock(): SteppedClock | undefined
  readonly failoverWaives: readonly CheckName[]
  /** What holds if the primary is isolated. */
  readonly promises: Promises
  create(port: number): Server
  url(server: Server): string
  crash(server: Server): Promise<void>
  /** Starts `replica`, which follows `port`, and lets it catch up. `reset` gives a server an empty data directory. */
  replicate(replica: Server, primary: Server, port: number, reset: (server: Server) => Promise<unknown>): Promise<void>
  readonly setSynchronous: SqlPair<Server>['setSynchronous']
  promote(replica: Server): Promise<unknown>
  /** Makes a replica refuse the workers' writes, if it does not already. */
  forbidWrites?(replica: Server): Promise<unknown>
  /** Returns a statement that deletes the row of a lease, and locks no other. */
  deleteLease(key: Key): string
}

/** The text whose hash identifies a row. The workers' keys are ASCII and contain no quotes. */
const rowName = ({ namespace, name }: Key): string => `${namespace.length}:${namespace}${name}`

/** Without a synchronous standby, an isolated primary goes on granting. */
const SPLIT_BRAIN = ['exclusion', 'fences', 'once'] as const

/** The table's wait after a promotion outlasts a lost lease, unless the TTL is too long. */
const tableFailoverWaives = (ttlMs: number): CheckName[] =>
  ttlMs > PROMOTION_WAIT.maxMs ? ['exclusion', 'once'] : ['once']

export function launchPostgres(
  ttlMs: number,
  locks: Locks,
  clockFor = faketimeClock,
  relayed?: Relayed,
): Promise<Deployment> {
  const bin = findPostgres()
  return launchSql<PostgresServer>(ttlMs, locks, relayed, {
    createClock: () => clockFor(join(bin, 'postgres')),
    // The session store detects a promotion and observes its grace period.
    failoverWaives: locks === 'session' ? ['once'] : tableFailoverWaives(ttlMs),
    promises: { waives: relayed?.isSynchronous ? [] : SPLIT_BRAIN, hasHigherTokens: true },
    create: (port) => new PostgresServer(bin, port, ['shared_buffers=16MB', 'dynamic_shared_memory_type=mmap']),
    url: (server) => `${server.url()}?sslmode=disable&`,
    crash: (server) => server.stopNow(),
    replicate: (replica, _primary, port) => replica.follow({ port }).then(() => replica.start()),
    async setSynchronous(primary, isOn) {
      await primary.sql(`alter system set synchronous_standby_names = '${isOn ? '*' : ''}'`)
      await primary.sql('select pg_reload_conf()')
      const isSet = async () => (await primary.sql('select sync_state from pg_stat_replication')).includes('sync')
      if (isOn) await until('the standby is synchronous', isSet)
    },
    promote: (replica) => replica.promote(),
    deleteLease: (key) => `DELETE FROM holdfast.leases WHERE id = sha256('${rowName(key)}')`,
  })
}

export function launchMysql(
  ttlMs: number,
  locks: Locks,
  clockFor = faketimeClock,
  relayed?: Relayed,
): Promise<Deployment> {
  const program = findMysql()
  const replication = ['log-bin=binlog', 'sync-binlog=1', 'binlog-format=ROW', 'log-slave-updates']
  return launchSql<MysqlServer>(ttlMs, locks, relayed, {
    createClock: () => clockFor(program),
    failoverWaives: locks === 'session' ? ['exclusion', 'fences', 'once'] : tableFailoverWaives(ttlMs),
    promises: {
      waives: relayed?.isSynchronous && locks === 'table' ? [] : SPLIT_BRAIN,
      hasHigherTokens: locks === 'table',
    },
    create: (port) => new MysqlServer(program, port, [`server-id=${port}`, ...replication]),
    url: ({ port }) => `mysql://root@127.0.0.1:${port}/test?`,
    crash: (server) => server.kill(),
    async replicate(replica, primary, port, reset) {
      await reset(replica)
      await replica.start()
      const [source, word] = replica.isMariadb ? ['MASTER', 'MASTER'] : ['REPLICATION SOURCE', 'SOURCE']
      const address = `${word}_HOST = '127.0.0.1', ${word}_PORT = ${port}, ${word}_USER = 'root'`
      // Replaying the whole binary log is much faster without a disk flush for each commit.
      const flush = (on: number) => `SET GLOBAL sync_binlog = ${on}, GLOBAL innodb_flush_log_at_trx_commit = ${on}`
      await replica.sql(flush(0), `CHANGE ${source} TO ${address}`, 'START REPLICA')
      const marker = `caught_up_${replica.port}`
      await primary.sql(`CREATE DATABASE ${marker}`)
      await until('the replica has caught up', async () => (await replica.sql('SHOW DATABASES')).includes(marker))
      await replica.sql(flush(1))
    },
    setSynchronous: setSemiSynchronous,
    async promote(replica) {
      // A semi-synchronous replica acknowledges a transaction before it applies it.
      const states = () => replica.sql('SELECT state FROM information_schema.processlist')
      await until('the replica has applied its log', async () => /has read all relay log/.test(`${await states()}`))
      await replica.sql('STOP REPLICA', 'RESET REPLICA ALL')
    },
    // The workers connect as root, whom `read_only` alone does not stop.
    forbidWrites: (replica) =>
      replica.isMariadb
        ? replica.sql('SET GLOBAL read_only = 1', "REVOKE SUPER, READ_ONLY ADMIN ON *.* FROM root@'127.0.0.1'")
        : replica.sql('SET GLOBAL super_read_only = 1'),
    deleteLease: (key) => `DELETE FROM holdfast_leases WHERE id = UNHEX(SHA2('${rowName(key)}', 256))`,
  })
}

/** A primary falls back to asynchronous commits after a timeout, and when it has no replica, unless told otherwise. */
async function setSemiSynchronous(primary: MysqlServer, isOn: boolean, replica: MysqlServer): Promise<void> {
  const [source, target] = primary.isMariadb ? ['master', 'slave'] : ['source', 'replica']
  const set = (name: string, value: number | string) => `SET GLOBAL rpl_semi_sync_${name} = ${value}`
  if (!isOn) return void (await primary.sql(set(`${source}_enabled`, 0)))
  const install = async (server: MysqlServer, role: string) => {
    const plugin = `rpl_semi_sync_${role}`
    if (server.isMariadb || (await server.sql('SHOW PLUGINS')).includes(plugin)) return
    await server.sql(`INSTALL PLUGIN ${plugin} SONAME 'semisync_${role}.so'`)
  }
  await Promise.all([install(primary, source), install(replica, target)])
  await replica.sql(set(`${target}_enabled`, 1), 'STOP REPLICA IO_THREAD')
  await primary.sql(
    set(`${source}_timeout`, 2 ** 32 - 1),
    set(`${source}_wait_point`, 'AFTER_SYNC'),
    set(`${source}_enabled`, 1),
  )
  await replica.sql('START REPLICA IO_THREAD')
  // This commit waits for the replica.
  await primary.sql(`CREATE DATABASE acknowledged_${replica.port}`)
}

async function launchSql<Server extends PostgresServer | MysqlServer>(
  ttlMs: number,
  locks: Locks,
  relayed: Relayed | undefined,
  engine: Engine<Server>,
): Promise<Deployment> {
  const create = async () => {
    const server = Object.assign(engine.create(await freePort()), { clock: engine.createClock() })
    await relayed?.network.add(server)
    return server
  }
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
  const startReplica = async (relay?: (from: Server) => Promise<number>) => {
    replica = await create()
    await engine.replicate(replica, primary, (await relay?.(replica)) ?? primary.port, reset)
    return replica
  }
  const promote = async () => {
    await engine.promote(replica)
    primary = replica
  }
  const readOnly = readOnlyPeriod(async () => {
    await startReplica()
    await engine.forbidWrites?.(replica)
    return replica
  })
  const openTransaction: ServerFault = {
    async inject(key) {
      const { rows, rollBack } = await primary.leaveUncommitted(engine.deleteLease(key))
      if (rows === 1) return rollBack
      await rollBack()
      throw new Error(`open-transaction found no row for "${key.name}"`)
    },
  }
  const graceMs = locks === 'session' ? gracePeriodMs(ttlMs) : 0
  const promotionMs = locks === 'session' ? graceMs : promotionWaitMs({ ttlMs, lockDelayMs: 0 })
  const { setSynchronous, promises } = engine
  const pair = { graceMs: promotionMs, primary: () => primary, startStandby: startReplica, setSynchronous, promote }
  const noticeMs = locks === 'table' && relayed?.isSynchronous ? SERVER_CHECK_VALID_MS : 0
  const replication = relayed && { ...sqlReplication(relayed, pair, promises), noticeMs }
  return {
    replication,
    urls: [`${engine.url(primary)}locks=${locks}&${maxTtl(ttlMs)}`],
    ttlMs,
    faults: {
      restart: { graceMs, inject: restart(false) },
      'restart-empty': {
        waives: locks === 'session' ? ['fences', 'once'] : ['exclusion', 'fences', 'once'],
        graceMs,
        inject: restart(true),
      },
      failover: {
        waives: engine.failoverWaives,
        graceMs: promotionMs,
        prepare: () => startReplica(),
        async inject() {
          const old = primary
          await engine.crash(old)
          await promote()
          return () => old.end()
        },
      },
      'clock-step': primary.clock ? clockStep(ttlMs, async () => (ms) => primary.clock?.step(ms)) : NO_FAKETIME,
      'minority-down': ONE_SERVER,
      'open-transaction': locks === 'table' ? openTransaction : NO_TABLE,
      'read-only': readOnly.fault,
    },
    route: (_, worker) =>
      readOnly.destination() ?? { host: '127.0.0.1', port: (replication?.serverFor(worker) ?? primary).port },
    end: () => Promise.all([primary.end(), replica.end(), replication?.end()]).then(() => remove(template)),
  }
}
