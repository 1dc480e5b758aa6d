/** Starts real MongoDB servers with temporary data directories and free loopback ports. */
import { mongodbMember, replicaSetMembers, startReplicaSet } from '../../../src/torture/servers/mongodb.js'
import { removeDataDirectory, temporaryDirectory } from '../../../src/torture/servers/process.js'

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
