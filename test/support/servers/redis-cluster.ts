/** A Redis Cluster: three masters with a replica each, real processes on the loopback interface, that fail over soon. */
import { until } from '../until.js'
import { freePort } from './launched.js'
import { type RedisServer, redisServer } from './redis.js'
import type { Reply } from './resp.js'

const SLOTS = 16_384
const MASTERS = 3
const NODE_TIMEOUT_MS = 800

export interface RedisClusterOptions {
  readonly password?: string
  /** A replica for each. Default `true`. */
  readonly replicas?: boolean
  /** Default: short enough for a quick failover. Raise it if a stalled node must not count as failed. */
  readonly nodeTimeoutMs?: number
}

interface Told {
  readonly id: string
  readonly port: number
  readonly flags: readonly string[]
  readonly masterId: string
  readonly slots: readonly (readonly [number, number])[]
}

function nodesIn(reply: Reply): readonly Told[] {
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

  /** One that hangs is not waited for. */
  async told(server: RedisServer): Promise<readonly Told[]> {
    const wire = await server.connection({ timeoutMs: 400 })
    try {
      return nodesIn(await wire.send('CLUSTER', 'NODES'))
    } finally {
      wire.close()
    }
  }

  /** As the living nodes agree on. */
  async masterOf(slot: number): Promise<RedisServer> {
    const alive = this.servers.filter(({ pid }) => pid !== 0)
    const all = await Promise.all(alive.map((server) => this.told(server).catch(() => [])))
    const votes = new Map<number, number>()
    for (const told of all)
      for (const { port, slots, flags } of told)
        if (!flags.includes('fail') && slots.some(([first, last]) => slot >= first && slot <= last))
          votes.set(port, (votes.get(port) ?? 0) + 1)
    const [port] = [...votes].sort(([, a], [, b]) => b - a)[0] ?? []
    const found = this.servers.find((server) => server.port === port)
    if (!found) throw new Error(`nobody serves slot ${slot}`)
    return found
  }

  async replicaOf(master: RedisServer): Promise<RedisServer> {
    const told = await this.told(master)
    const id = told.find(({ port }) => port === master.port)?.id
    const port = told.find(({ masterId, flags }) => masterId === id && !flags.includes('fail'))?.port
    const found = this.servers.find((server) => server.port === port)
    if (!found) throw new Error(`${master.port} has no replica`)
    return found
  }

  async idOf(server: RedisServer): Promise<string> {
    return `${await server.send('CLUSTER', 'MYID')}`
  }

  /** A slot on its way, in steps, so that a test can stand in the middle. */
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

  /** Resolves when another than `old` serves the slot. */
  async replaced(slot: number, old: RedisServer): Promise<RedisServer> {
    let next = old
    // Asked for anew each time: while they change over, one that is out of date may name one that is no master after all.
    await until(`another than ${old.port} serves ${slot}, and is up`, async () => {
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

  /** By order: nothing is lost, and the old master becomes the replica. */
  async manualFailover(slot: number): Promise<{ readonly old: RedisServer; readonly next: RedisServer }> {
    const old = await this.masterOf(slot)
    const replica = await this.replicaOf(old)
    await until('the order is taken', async () => (await replica.send('CLUSTER', 'FAILOVER')) === 'OK')
    return { old, next: await this.replaced(slot, old) }
  }

  /** From now on the replica gets nothing of what the master does: what it grants is surely lost with it. */
  async stallReplication(slot: number): Promise<void> {
    const master = await this.masterOf(slot)
    await master.send('ACL', 'SETUSER', 'default', '-psync', '-sync')
    await master.send('CLIENT', 'KILL', 'TYPE', 'replica')
  }

  /** Resolves when every living node is in the cluster and each replica follows its master. */
  async waitUntilSettled(): Promise<void> {
    for (const server of this.servers.filter(({ pid }) => pid !== 0))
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
  /** The names of those that were moved now. */
  move(count?: number): Promise<readonly string[]>
  finish(): Promise<void>
}

/** Resolves when it is up. The caller ends it. */
export async function redisCluster(options: RedisClusterOptions = {}): Promise<RedisCluster> {
  const { password, replicas = true, nodeTimeoutMs = NODE_TIMEOUT_MS } = options
  const servers: RedisServer[] = []
  try {
    const launched = Array.from({ length: replicas ? 2 * MASTERS : MASTERS }, () =>
      clusterNode(password, nodeTimeoutMs),
    )
    for (const each of await Promise.allSettled(launched)) {
      if (each.status === 'rejected') throw each.reason
      servers.push(each.value.server)
    }
    const buses = (await Promise.all(launched)).map(({ bus }) => bus)
    await join(servers, buses)
    const cluster = new RedisCluster(servers)
    await cluster.waitUntilSettled()
    return cluster
  } catch (error) {
    await Promise.all(servers.map((server) => server.end()))
    throw error
  }
}

async function clusterNode(password: string | undefined, nodeTimeoutMs: number) {
  const bus = await freePort()
  const args = [
    ...['--cluster-enabled', 'yes', '--cluster-port', `${bus}`, '--cluster-node-timeout', `${nodeTimeoutMs}`],
    ...['--cluster-require-full-coverage', 'no', '--cluster-replica-validity-factor', '0'],
    ...['--cluster-allow-replica-migration', 'no', '--repl-diskless-sync-delay', '0', '--loglevel', 'warning'],
    ...(password === undefined ? [] : ['--masterauth', password]),
  ]
  const server = await redisServer({ args, ...(password !== undefined && { password }) })
  return { server, bus }
}

async function join(servers: readonly RedisServer[], buses: readonly number[]): Promise<void> {
  await Promise.all(servers.map((server, i) => server.send('CLUSTER', 'SET-CONFIG-EPOCH', i + 1)))
  for (const [i, server] of servers.slice(0, MASTERS).entries()) {
    const [first, last] = [Math.ceil((i * SLOTS) / MASTERS), Math.ceil(((i + 1) * SLOTS) / MASTERS) - 1]
    await server.send('CLUSTER', 'ADDSLOTSRANGE', first, last)
  }
  const meet = (by: RedisServer) =>
    Promise.all(servers.map(({ port }, i) => by.send('CLUSTER', 'MEET', '127.0.0.1', port, buses[i] ?? 0)))
  for (const server of servers) await meet(server)
  for (const server of servers)
    await until('all know all', async () => {
      const known = nodesIn(await server.send('CLUSTER', 'NODES'))
      return known.filter(({ flags }) => !flags.includes('handshake')).length === servers.length
    })
  for (const [i, replica] of servers.slice(MASTERS).entries())
    await replica.send('CLUSTER', 'REPLICATE', `${await servers[i]?.send('CLUSTER', 'MYID')}`)
}
