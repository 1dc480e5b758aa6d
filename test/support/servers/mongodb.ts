/** Starts real MongoDB servers with temporary data directories and free loopback ports. */
import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { MongoClient } from 'mongodb'
import {
  MongodbServer,
  mongod,
  mongodbMember,
  primaryOf,
  replicaSetMembers,
  startReplicaSet,
} from '../../../lab/torture/servers/mongodb.js'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { launch, removeDataDirectory, temporaryDirectory } from '../../../lab/torture/servers/process.js'
import { until } from '../waiting/until.js'

async function started<T extends { kill(): Promise<void> }>(home: string, members: T[], start: () => Promise<void>) {
  const end = async () => {
    await Promise.all(members.map((member) => member.kill()))
    await removeDataDirectory(home)
  }
  await start().catch((error) => end().then(() => Promise.reject(error)))
  return end
}

/** A standalone server, which is the cheapest to start. */
export async function mongodbServer(args: readonly string[] = []) {
  const home = temporaryDirectory('mongodb')
  const member = await mongodbMember(home, args)
  const end = await started(home, [member], () => member.start())
  return { port: member.port, member, url: (port = member.port) => `mongodb://127.0.0.1:${port}/app`, end }
}

export async function mongodbReplicaSet(args: readonly string[] = []) {
  const home = temporaryDirectory('mongodb')
  const members = await replicaSetMembers(home, 3, args)
  const end = await started(home, members, () => startReplicaSet(members))
  return { members, url: `mongodb://${members.map(({ port }) => `127.0.0.1:${port}`).join(',')}/app`, end }
}

class Router extends MongodbServer {
  async route(args: readonly string[]) {
    const common = [`--port=${this.port}`, '--bind_ip=127.0.0.1', '--nounixsocket', '--quiet']
    this.launched = await launch(join(dirname(mongod()), 'mongos'), [...common, ...args])
    await until('the router is ready', () => this.command({ ping: 1 }).then(Boolean, () => false), 120_000)
  }
}

/**
 * Two shards, the first of which is also the configuration server, and two routers. It requires a login, so that
 * cluster times are signed. The user `root` may do everything, and `app` has the readWrite role.
 */
export async function mongodbShardedCluster() {
  const home = temporaryDirectory('mongodb')
  writeFileSync(join(home, 'key'), randomBytes(24).toString('hex'), { mode: 0o600 })
  const auth = [`--keyFile=${join(home, 'key')}`, '--setParameter=scramSHA256IterationCount=5000']
  const shards = await Promise.all(
    ['--configsvr', '--shardsvr'].map((role, i) =>
      mongodbMember(home, [role, `--replSet=s${i}`, '--oplogSize=64', ...auth]),
    ),
  )
  const routers = [new Router(await freePort(), home, []), new Router(await freePort(), home, [])]
  const address = ({ port }: MongodbServer) => `127.0.0.1:${port}`
  const url = (user = 'app') => `mongodb://${user}:s3cret@${routers.map(address).join(',')}/app?authSource=admin`
  const end = await started(home, [...routers, ...shards], async () => {
    await Promise.all(
      shards.map(async (shard, i) => {
        await shard.start()
        await shard.command({ replSetInitiate: { _id: `s${i}`, members: [{ _id: 0, host: address(shard) }] } })
        await primaryOf([shard])
      }),
    )
    await Promise.all(routers.map((router) => router.route([`--configdb=s0/${address(shards[0])}`, ...auth])))
    await routers[0].command({ createUser: 'root', pwd: 's3cret', roles: ['root'] })
    const root = await MongoClient.connect(url('root'))
    try {
      for (const command of [
        { transitionFromDedicatedConfigServer: 1 },
        { addShard: `s1/${address(shards[1])}` },
        { createUser: 'app', pwd: 's3cret', roles: [{ role: 'readWrite', db: 'app' }] },
      ])
        await root.db('admin').command(command)
    } finally {
      await root.close()
    }
  })
  return { url, end }
}
