/** Starts a local Redis Cluster, configured for fast failover. */
import { until } from '../time.js'
import { freePort } from './ports.js'
import { type RedisServer, type RedisServerOptions, redisServer } from './redis.js'
import type { Reply } from './resp.js'

const SLOTS = 16_384
const NODE_TIMEOUT_MS = 800

export interface RedisClusterOptions extends Pick<RedisServerOptions, 'args' | 'password' | 'clock' | 'network'> {
  /** Default 3. */
  readonly masters?: number
  /** How many replicas each master has. `true`, the default, means one. */
  readonly replicas?: boolean | number
  /** Default: short enough for a quick failover. Raise it if a stalled node must not count as failed. */
  readonly nodeTimeoutMs?: number
}

interface NodeInfo {
  readonly id: string
  readonly port: number
  readonly flags: readonly string[]
  readonly masterId: string
  readonly slots: readonly (readonly [number, number])[]
}

function parseNodes(reply: Reply): readonly NodeInfo[] {
  const lines = `${reply}`.split('\n').filter((line) => line !== '')
  return lines.map((line) => {
    const [id = '', address = '', flags = '', masterId = '', , , , , ...ranges] = line.split(' ')
    const slots = ranges
      .filter((range) => !range.startsWith('['))
      .map((range) => range.split('-').map(Number))
      .map(([first = 0, last = first]) => [first, last] as const)
    return { id, port: Number(/:(\d+)@/.exec(address)?.[1]), flags: flags.split(','), masterId, slots }
  })
}

export class RedisCluster {
  readonly servers: readonly RedisServer[]

  constructor(servers: readonly RedisServer[]) {
    this.servers = servers
  }

  get ports(): readonly number[] {
    return this.servers.map(({ port }) => port)
  }

  /** Returns one node's view of the cluster. The default timeout is short, because the node may be paused. */
  async nodes(server: RedisServer, timeoutMs = 400): Promise<readonly NodeInfo[]> {
    const connection = await server.connection({ timeoutMs })
    try {
      return parseNodes(await connection.send('CLUSTER', 'NODES'))
    } finally {
      connection.close()
    }
  }

  /** Returns the master that most running nodes report for a slot. */
  async masterOf(slot: number): Promise<RedisServer> {
    const alive = this.servers.filter(({ pid }) => pid !== 0)
    const views = (timeoutMs?: number) => Promise.all(alive.map((each) => this.nodes(each, timeoutMs).catch(() => [])))
    let all = await views()
    // If no node replied in time, it was this process that stalled.
    if (all.flat().length === 0) all = await views(5_000)
    const votes = new Map<number, number>()
    for (const nodes of all)
      for (const { port, slots, flags } of nodes)
        if (!flags.includes('fail') && slots.some(([first, last]) => slot >= first && slot <= last))
          votes.set(port, (votes.get(port) ?? 0) + 1)
    const [port] = [...votes].sort(([, a], [, b]) => b - a)[0] ?? []
    const found = this.servers.find((server) => server.announcedPort === port)
    if (!found) throw new Error(`no node serves slot ${slot}`)
    return found
  }

  /** Returns the replicas that a node knows it has. */
  async replicasOf(master: RedisServer): Promise<RedisServer[]> {
    const nodes = await this.nodes(master, 5_000)
    const id = nodes.find(({ flags }) => flags.includes('myself'))?.id
    const replicas = nodes.filter(({ masterId, flags }) => masterId === id && !flags.includes('fail'))
    return this.servers.filter(({ announcedPort }) => replicas.some(({ port }) => port === announcedPort))
  }

  async replicaOf(master: RedisServer): Promise<RedisServer> {
    const [found] = await this.replicasOf(master)
    if (!found) throw new Error(`${master.port} has no replica`)
    return found
  }

  async idOf(server: RedisServer): Promise<string> {
    return `${await server.send('CLUSTER', 'MYID')}`
  }

  /** Begins a slot migration that the caller advances manually. */
  async migration(slot: number, to: RedisServer): Promise<Migration> {
    const from = await this.masterOf(slot)
    const [fromId, toId] = [await this.idOf(from), await this.idOf(to)]
    await to.send('CLUSTER', 'SETSLOT', slot, 'IMPORTING', fromId)
    await from.send('CLUSTER', 'SETSLOT', slot, 'MIGRATING', toId)
    return {
      from,
      to,
      async move(count = 1000) {
        const keys = ((await from.send('CLUSTER', 'GETKEYSINSLOT', slot, count)) as Reply[]).map(String)
        if (keys.length > 0) await from.send('MIGRATE', '127.0.0.1', to.port, '', 0, 5000, 'KEYS', ...keys)
        return keys
      },
      async finish() {
        await to.send('CLUSTER', 'SETSLOT', slot, 'NODE', toId)
        await from.send('CLUSTER', 'SETSLOT', slot, 'NODE', toId)
      },
    }
  }

  /** Resolves when a node other than `old` serves the slot. */
  async replaced(slot: number, old: RedisServer): Promise<RedisServer> {
    let next = old
    // Query again on every poll, because nodes can report an outdated master during a failover.
    await until(`a new master has taken over slot ${slot} from ${old.port}`, async () => {
      next = await this.masterOf(slot)
      if (next === old || !/role:master/.test(`${await next.send('INFO', 'replication')}`)) return false
      return /cluster_state:ok/.test(`${await next.send('CLUSTER', 'INFO')}`)
    })
    return next
  }

  /** Kills the master of a slot. Resolves when its replica has taken over. */
  async failover(slot: number): Promise<{ readonly old: RedisServer; readonly next: RedisServer }> {
    const old = await this.masterOf(slot)
    await old.kill()
    return { old, next: await this.replaced(slot, old) }
  }

  /** Runs CLUSTER FAILOVER, which swaps master and replica without losing data. */
  async manualFailover(slot: number): Promise<{ readonly old: RedisServer; readonly next: RedisServer }> {
    const old = await this.masterOf(slot)
    const replica = await this.replicaOf(old)
    await until(
      'the replica accepts the failover command',
      async () => (await replica.send('CLUSTER', 'FAILOVER')) === 'OK',
    )
    return { old, next: await this.replaced(slot, old) }
  }

  /** Stops replication, so that a failover loses all later writes. */
  async stallReplication(slot: number): Promise<void> {
    const master = await this.masterOf(slot)
    await master.send('ACL', 'SETUSER', 'default', '-psync', '-sync')
    await master.send('CLIENT', 'KILL', 'TYPE', 'replica')
  }

  /** Resolves when every living node is in the cluster, knows the others' roles, and follows its master. */
  async waitUntilSettled(): Promise<void> {
    const alive = this.servers.filter(({ pid }) => pid !== 0)
    const rolesSeenBy = async (server: RedisServer) => {
      const nodes = await this.nodes(server, 5_000)
      return alive.map(({ announcedPort }) => nodes.find(({ port }) => port === announcedPort)?.masterId).join()
    }
    // Only a master announces its promotion. If it fails first, the others may be unable to replace it.
    await until('the nodes agree on their roles', async () => {
      return new Set(await Promise.all(alive.map(rolesSeenBy))).size <= 1
    })
    for (const server of alive)
      await until(`${server.port} has settled`, async () => {
        if (!/cluster_state:ok/.test(`${await server.send('CLUSTER', 'INFO')}`)) return false
        const replication = `${await server.send('INFO', 'replication')}`
        return /role:master/.test(replication) || /master_link_status:up/.test(replication)
      })
  }

  async end(): Promise<void> {
    await Promise.all(this.servers.map((server) => server.end()))
  }
}

export interface Migration {
  readonly from: RedisServer
  readonly to: RedisServer
  /** Migrates up to `count` keys and returns their names. */
  move(count?: number): Promise<readonly string[]>
  finish(): Promise<void>
}

/** Resolves when the cluster is ready. The caller must call `end()`. */
export async function redisCluster(options: RedisClusterOptions = {}): Promise<RedisCluster> {
  const { masters = 3, replicas = true, nodeTimeoutMs = NODE_TIMEOUT_MS, ...serverOptions } = options
  const servers: RedisServer[] = []
  try {
    const launched = Array.from({ length: (1 + Number(replicas)) * masters }, () =>
      clusterNode(serverOptions, nodeTimeoutMs),
    )
    for (const each of await Promise.allSettled(launched))
      if (each.status === 'fulfilled') servers.push(each.value.server)
    const buses = (await Promise.all(launched)).map(({ bus }) => bus)
    await join(servers, buses, masters)
    const cluster = new RedisCluster(servers)
    await cluster.waitUntilSettled()
    return cluster
  } catch (error) {
    await Promise.all(servers.map((server) => server.end()))
    throw error
  }
}

async function clusterNode(options: RedisServerOptions, nodeTimeoutMs: number) {
  const { password } = options
  const bus = await freePort()
  const args = [
    ...['--cluster-enabled', 'yes', '--cluster-port', `${bus}`, '--cluster-node-timeout', `${nodeTimeoutMs}`],
    ...['--cluster-require-full-coverage', 'no', '--cluster-replica-validity-factor', '0'],
    ...['--cluster-allow-replica-migration', 'no', '--repl-diskless-sync-delay', '0', '--loglevel', 'warning'],
    ...(password === undefined ? [] : ['--masterauth', password]),
    ...(options.args ?? []),
  ]
  const server = await redisServer({ ...options, args })
  if (!options.network) return { server, bus }
  const announced = await options.network.relay(server, { port: bus })
  await server.kill()
  await server.start({ args: [...args, '--cluster-announce-bus-port', `${announced}`] })
  return { server, bus: announced }
}

async function join(servers: readonly RedisServer[], buses: readonly number[], masters: number): Promise<void> {
  await Promise.all(servers.map((server, i) => server.send('CLUSTER', 'SET-CONFIG-EPOCH', i + 1)))
  for (const [i, server] of servers.slice(0, masters).entries()) {
    const [first, last] = [Math.ceil((i * SLOTS) / masters), Math.ceil(((i + 1) * SLOTS) / masters) - 1]
    await server.send('CLUSTER', 'ADDSLOTSRANGE', first, last)
  }
  const meet = (by: RedisServer) =>
    Promise.all(servers.map((each, i) => by.send('CLUSTER', 'MEET', '127.0.0.1', each.announcedPort, buses[i] ?? 0)))
  for (const server of servers) await meet(server)
  for (const server of servers)
    await until('the node knows all other nodes', async () => {
      const known = parseNodes(await server.send('CLUSTER', 'NODES'))
      return known.filter(({ flags }) => !flags.includes('handshake')).length === servers.length
    })
  for (const [i, replica] of servers.slice(masters).entries())
    await replica.send('CLUSTER', 'REPLICATE', `${await servers[i % masters]?.send('CLUSTER', 'MYID')}`)
}
