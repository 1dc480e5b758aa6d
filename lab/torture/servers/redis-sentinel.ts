/** Starts a local master, its replicas and three sentinels, configured for fast failover. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { until } from '../time.js'
import { freePort } from './ports.js'
import { launch, remove, Server, temporaryDirectory, waitUntilReady } from './process.js'
import { findRedis, type RedisServer, type RedisServerOptions, redisServer } from './redis.js'
import { type Reply, rawConnection, sendOnce } from './resp.js'

export const MASTER = 'mymaster'
const DOWN_AFTER_MS = 1_200

export interface SentinelSetOptions extends Pick<RedisServerOptions, 'args' | 'clock' | 'network'> {
  /** The password of the Redis servers. */
  readonly password?: string
  readonly sentinelPassword?: string
  /** Default 2. */
  readonly replicas?: number
  /** Default: short enough for a quick failover. Raise it if a stalled master must not be replaced. */
  readonly downAfterMs?: number
}

const fieldsOf = (reply: Reply): Map<string, string> =>
  new Map((reply as Reply[]).flatMap((name, i, all) => (i % 2 === 0 ? [[`${name}`, `${all[i + 1]}`] as const] : [])))

export class Sentinel extends Server {
  readonly port: number
  readonly #file: string
  readonly #password: string | undefined

  constructor(port: number, file: string, password: string | undefined) {
    super()
    this.port = port
    this.#file = file
    this.#password = password
  }

  async start(): Promise<void> {
    this.launched = await launch(findRedis(), [this.#file, '--sentinel'])
    await waitUntilReady('the sentinel', this.launched, () => this.send('PING'))
    // Shorten the default periods of 1 to 10 s. Four publish periods must exceed the second that a sentinel needs to
    // confirm a promotion, or the others revert it. The ping period is unchanged, because it limits how old the
    // information about a promotable replica may be.
    for (const setting of ['info-period', 'ask-period']) await this.send('SENTINEL', 'DEBUG', setting, 100)
    await this.send('SENTINEL', 'DEBUG', 'publish-period', 500)
  }

  send(...args: (string | number)[]): Promise<Reply> {
    const login = this.#password === undefined ? {} : { password: this.#password }
    return sendOnce(rawConnection({ port: this.port, timeoutMs: 5_000, ...login }), args)
  }

  async master(): Promise<Map<string, string>> {
    return fieldsOf(await this.send('SENTINEL', 'MASTER', MASTER))
  }

  async masterPort(): Promise<number> {
    return Number((await this.master()).get('port'))
  }
}

export class SentinelSet {
  readonly servers: readonly RedisServer[]
  readonly sentinels: readonly Sentinel[]
  /** The arguments that start a server as a master. */
  readonly masterArgs: readonly string[]
  readonly #directory: string

  constructor(
    servers: readonly RedisServer[],
    sentinels: readonly Sentinel[],
    directory: string,
    masterArgs: readonly string[],
  ) {
    this.masterArgs = masterArgs
    this.servers = servers
    this.sentinels = sentinels
    this.#directory = directory
  }

  get addresses(): readonly { readonly host: string; readonly port: number }[] {
    return this.sentinels.map(({ port }) => ({ host: '127.0.0.1', port }))
  }

  /** Returns the master according to the sentinel with the highest epoch. */
  async master(): Promise<RedisServer> {
    const known = await Promise.all(this.sentinels.map((each) => each.master().catch(() => null)))
    const epochOf = (facts: Map<string, string> | null) => Number(facts?.get('config-epoch') ?? -1)
    const latest = known.reduce((one, other) => (epochOf(other) > epochOf(one) ? other : one), null)
    const port = Number(latest?.get('port'))
    const master = this.servers.find((each) => each.announcedPort === port)
    if (!master) throw new Error(`no server has port ${port}`)
    return master
  }

  /** Runs SENTINEL FAILOVER and waits until all servers follow the new master. */
  async failover(): Promise<RedisServer> {
    const old = await this.master()
    await this.sentinels[0]?.send('SENTINEL', 'FAILOVER', MASTER)
    const next = await this.replaced(old)
    await this.waitUntilSettled()
    return next
  }

  /** `SIGKILL`. Resolves when it is dead. */
  async killMaster(): Promise<RedisServer> {
    const old = await this.master()
    await old.kill()
    return old
  }

  async pauseMaster(): Promise<RedisServer> {
    const old = await this.master()
    old.pause()
    return old
  }

  /** Resolves when a majority of sentinels reports a new master, and that server has the master role. */
  async replaced(old: RedisServer): Promise<RedisServer> {
    await until(`master ${old.port} is replaced`, async () => {
      const ports = await Promise.all(this.sentinels.map((each) => each.masterPort().catch(() => null)))
      const others = ports.filter((port) => port !== null && port !== old.announcedPort)
      return others.length > ports.length / 2 && (await this.master()) !== old
    }).catch((cause) => {
      const events = this.sentinels.map(({ log }) =>
        log
          .match(/(?<= [#*] )[+-][a-z-]+/g)
          ?.slice(-8)
          .join(' '),
      )
      throw new Error(`${cause.message}. The sentinels' last events: ${events.join('; ')}`, { cause })
    })
    const next = await this.master()
    await until(`${next.port} is a master`, async () => /role:master/.test(`${await next.send('INFO', 'replication')}`))
    return next
  }

  /** Stops replication, so that a failover loses all later writes. */
  async stallReplication(): Promise<void> {
    const master = await this.master()
    await master.send('ACL', 'SETUSER', 'default', '-psync', '-sync')
    await master.send('CLIENT', 'KILL', 'TYPE', 'replica')
    await until('no replica is connected', async () =>
      /connected_slaves:0/.test(`${await master.send('INFO', 'replication')}`),
    )
  }

  async resumeReplication(): Promise<void> {
    for (const server of this.servers)
      if (server.pid !== 0) await server.send('ACL', 'SETUSER', 'default', '+psync', '+sync')
  }

  /** Restarts dead servers as replicas, and waits until all servers and sentinels agree on the master. */
  async waitUntilSettled(): Promise<void> {
    for (const server of this.servers) {
      if (server.pid !== 0) continue
      const master = await this.master()
      await server.start({ args: [...this.masterArgs, '--replicaof', '127.0.0.1', `${master.announcedPort}`] })
    }
    const count = this.servers.length - 1
    await until('there is one master whose replicas are online', async () => {
      const names = await Promise.all(this.sentinels.map((each) => each.master().catch(() => null)))
      const ports = new Set(names.map((each) => each?.get('port')))
      if (ports.size !== 1 || ports.has(undefined)) return false
      if (!names.every((each) => each?.get('flags') === 'master' && each.get('num-slaves') === `${count}`)) return false
      if (!names.every((each) => each?.get('num-other-sentinels') === '2')) return false
      const master = await this.master()
      const info = `${await master.send('INFO', 'replication').catch(() => '')}`
      if (!/role:master/.test(info) || info.match(/state=online/g)?.length !== count) return false
      const replicas = (await this.sentinels[0]?.send('SENTINEL', 'REPLICAS', MASTER)) as Reply[]
      return replicas.every((each) => fieldsOf(each).get('flags') === 'slave')
    })
  }

  async end(): Promise<void> {
    await Promise.all(this.sentinels.map((each) => each.kill()))
    await Promise.all(this.servers.map((each) => each.end()))
    remove(this.#directory)
  }
}

/** Resolves when the deployment is ready. The caller must call `end()`. */
export async function sentinelSet({
  password,
  sentinelPassword,
  replicas: count = 2,
  downAfterMs = DOWN_AFTER_MS,
  args = [],
  clock,
  network,
}: SentinelSetOptions = {}): Promise<SentinelSet> {
  const directory = temporaryDirectory('sentinel')
  const common = { clock, network, ...(password !== undefined && { password }) }
  const commonArgs = [
    ...['--repl-diskless-sync-delay', '0', '--repl-ping-replica-period', '1'],
    ...(password === undefined ? [] : ['--masterauth', password]),
    ...args,
  ]
  const master = await redisServer({ ...common, args: commonArgs })
  const follow = [...commonArgs, '--replicaof', '127.0.0.1', `${master.announcedPort}`]
  const replicas = await Promise.all(Array.from({ length: count }, () => redisServer({ ...common, args: follow })))
  const servers = [master, ...replicas]
  const sentinels: Sentinel[] = []
  const set = new SentinelSet(servers, sentinels, directory, commonArgs)
  try {
    for (let n = 0; n < 3; n++) {
      const port = await freePort()
      const file = join(directory, `sentinel-${n}.conf`)
      const sentinel = new Sentinel(port, file, sentinelPassword)
      const lines = [
        ...[`port ${port}`, 'bind 127.0.0.1', `dir ${JSON.stringify(directory)}`],
        `sentinel monitor ${MASTER} 127.0.0.1 ${master.announcedPort} 2`,
        ...(network ? [`sentinel announce-port ${await network.add(sentinel)}`] : []),
        `sentinel down-after-milliseconds ${MASTER} ${downAfterMs}`,
        ...[`sentinel failover-timeout ${MASTER} 4000`, `sentinel parallel-syncs ${MASTER} 2`],
        ...(password === undefined ? [] : [`sentinel auth-pass ${MASTER} ${password}`]),
        ...(sentinelPassword === undefined
          ? []
          : [`requirepass ${sentinelPassword}`, `sentinel sentinel-pass ${sentinelPassword}`]),
      ]
      writeFileSync(file, `${lines.join('\n')}\n`)
      sentinels.push(sentinel)
    }
    await Promise.all(sentinels.map((each) => each.start()))
    await set.waitUntilSettled()
    return set
  } catch (error) {
    await set.end()
    throw error
  }
}
