/** Launches MongoDB servers on loopback ports. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { loadMongoClient } from '../../../src/connect/mongodb-client.js'
import { until } from '../time.js'
import type { SteppedClock } from './clock.js'
import { freePort } from './ports.js'
import { launch, Server, waitUntilReady } from './process.js'
import { notFound, searchPath } from './programs.js'

const ARGS = [
  '--bind_ip=127.0.0.1',
  '--nounixsocket',
  '--quiet',
  '--wiredTigerCacheSizeGB=0.25',
  '--setParameter=diagnosticDataCollectionEnabled=false',
]
const SET_ARGS = ['--replSet=holdfast', '--oplogSize=64']

export const mongod = (): string =>
  searchPath(['mongod']) ??
  notFound('mongod', 'conda install -c conda-forge mongodb, or MongoDB Community Server from mongodb.com')

export class MongodbServer extends Server {
  readonly port: number
  readonly data: string
  /** Applies from the next start. */
  clock: SteppedClock | undefined
  readonly #args: readonly string[]
  readonly #Client = loadMongoClient('a MongoDB deployment')

  constructor(port: number, data: string, args: readonly string[]) {
    super()
    this.port = port
    this.data = data
    this.#args = args
  }

  /** Resolves when the server accepts commands. */
  async start(): Promise<void> {
    mkdirSync(this.data, { recursive: true })
    const args = [`--port=${this.port}`, `--dbpath=${this.data}`, ...ARGS, ...this.#args]
    this.launched = await launch(mongod(), args, this.clock?.env)
    await waitUntilReady('mongod', this.launched, () => this.command({ ping: 1 }, 100))
  }

  /** Runs a command in the `admin` database, on a new connection. */
  async command(command: object, connectWithinMs = 2_000): Promise<unknown> {
    if (this.exited) throw new Error('mongod is not running')
    const options = {
      directConnection: true,
      serverSelectionTimeoutMS: connectWithinMs,
      serverMonitoringMode: 'poll',
    } as const
    const client = new this.#Client(`mongodb://127.0.0.1:${this.port}`, options)
    return client
      .db('admin')
      .command(command, { readPreference: 'primary', signal: new AbortController().signal })
      .finally(() => client.close())
  }

  joined(): Promise<void> {
    return until('the member has joined its replica set', async () => (await this.role()) !== undefined)
  }

  async role(): Promise<'primary' | 'secondary' | undefined> {
    const hello = (await this.command({ hello: 1 }).catch(() => ({}))) as Record<string, unknown>
    return hello.isWritablePrimary ? 'primary' : hello.secondary ? 'secondary' : undefined
  }
}

/** Configures a server with its data in `home`, but does not start it. */
export async function mongodbMember(home: string, args: readonly string[]): Promise<MongodbServer> {
  const port = await freePort()
  return new MongodbServer(port, join(home, `${port}`), args)
}

export const replicaSetMembers = (
  home: string,
  count: number,
  args: readonly string[] = [],
): Promise<MongodbServer[]> =>
  Promise.all(Array.from({ length: count }, () => mongodbMember(home, [...SET_ARGS, ...args])))

export async function primaryOf(members: readonly MongodbServer[]): Promise<MongodbServer> {
  let index = -1
  await until('the replica set has a primary', async () => {
    index = (await Promise.all(members.map((member) => member.role()))).indexOf('primary')
    return index !== -1
  })
  return members[index] as MongodbServer
}

/** Starts the members, and resolves when all of them serve. Elections begin after 2 s instead of the default 10 s. */
export async function startReplicaSet(
  members: readonly MongodbServer[],
  announced: readonly { readonly port: number }[] = members,
): Promise<void> {
  await Promise.all(members.map((member) => member.start()))
  await members[0]?.command({
    replSetInitiate: {
      _id: 'holdfast',
      members: announced.map(({ port }, _id) => ({ _id, host: `127.0.0.1:${port}` })),
      settings: { electionTimeoutMillis: 2_000, heartbeatIntervalMillis: 500 },
    },
  })
  await primaryOf(members)
  await Promise.all(members.map((member) => member.joined()))
}
