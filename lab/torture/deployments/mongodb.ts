/** A MongoDB replica set of three members. A majority always keeps its data. */
import type { faketimeClock } from '../servers/clock.js'
import { type MongodbServer, mongod, primaryOf, replicaSetMembers, startReplicaSet } from '../servers/mongodb.js'
import { remove, temporaryDirectory } from '../servers/process.js'
import { consensusFaults } from './consensus.js'
import { clockStep, type Deployment, hostList } from './deployment.js'
import type { Relayed } from './replication.js'

const NO_CLOCK = 'needs libfaketime, and a build of mongod that runs with it'

export async function launchMongodb(
  ttlMs: number,
  clockFor: typeof faketimeClock,
  relayed?: Relayed,
): Promise<Deployment> {
  const clock = clockFor(mongod())
  const home = temporaryDirectory('mongodb')
  const members = await replicaSetMembers(home, 3)
  for (const member of members) member.clock = clock
  const announced = await Promise.all(
    members.map(async (each) => ({ port: (await relayed?.network.add(each)) ?? each.port })),
  )
  await startReplicaSet(members, announced)
  const start = async (member: MongodbServer) => {
    await member.start()
    await member.joined()
    await primaryOf(members)
  }
  const { faults, replication } = consensusFaults(
    {
      members,
      // The store's margin for clock skew.
      graceMs: 1_000,
      isLeader: async (member) => (await member.role()) === 'primary',
      start,
      joined: (member) => member.joined(),
      startEmpty(member) {
        remove(member.data)
        return start(member)
      },
    },
    relayed,
  )
  return {
    urls: [`mongodb://${hostList(announced)}/holdfast`],
    replication,
    ttlMs,
    faults: { ...faults, 'clock-step': clock ? clockStep(ttlMs, async () => clock.step) : NO_CLOCK },
    async end() {
      await Promise.all(members.map((member) => member.kill()))
      clock?.close()
      remove(home)
    },
  }
}
