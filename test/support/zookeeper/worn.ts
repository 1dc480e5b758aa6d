/** A folder whose numbers are almost used up: two thousand million nodes later, without making them. */
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createContainer, createPersistent } from '../../../src/stores/zookeeper/client/messages.js'
import type { ZookeeperServer } from '../servers/zookeeper.js'
import { rawClient } from './raw.js'

export const HIGHEST = 2 ** 31 - 1

/** Makes it, and restarts the server with the count changed in its snapshot. It stays until the node `keeper` in it is deleted, the path of which is returned. */
export async function wornFolder(server: ZookeeperServer, folder: string, count: number): Promise<string> {
  const raw = await rawClient(server)
  const [, root, namespace] = folder.split('/')
  // They may be there.
  await raw.ask(createPersistent(`/${root}`, Buffer.alloc(0), 'anyone')).catch(() => {})
  await raw.ask(createContainer(`/${root}/${namespace}`, 'anyone')).catch(() => {})
  await raw.ask(createContainer(folder, 'anyone'))
  const keeper = await raw.ask(createPersistent(`${folder}/keeper`, Buffer.alloc(0), 'anyone'))
  await raw.close()
  // With each start it writes a snapshot of all that it has.
  await server.kill()
  await server.start()
  await server.kill()
  const data = join(server.home, 'data', 'version-2')
  const files = readdirSync(data)
  const age = (name: string) => Number.parseInt(name.split('.')[1] ?? '', 16)
  const newest =
    files
      .filter((name) => name.startsWith('snapshot'))
      .sort((a, b) => age(a) - age(b))
      .at(-1) ?? ''
  const bytes = readFileSync(join(data, newest))
  setCount(bytes, folder, count)
  writeFileSync(join(data, newest), bytes)
  for (const name of files) if (name.startsWith('log')) rmSync(join(data, name))
  await server.start()
  return keeper.path
}

/** A node is its path, its data, the number of its access list, four longs, its version, and the count. */
function setCount(bytes: Buffer, path: string, count: number): void {
  const length = Buffer.alloc(4)
  length.writeInt32BE(path.length)
  const dataAt = bytes.indexOf(Buffer.concat([length, Buffer.from(path)])) + 4 + path.length
  const statAt = dataAt + 4 + Math.max(bytes.readInt32BE(dataAt), 0) + 8
  bytes.writeInt32BE(count, statAt + 4 * 8 + 4)
  // The end is a checksum (Adler-32) of all before it, and the text "/".
  const end = bytes.length - 13
  let [a, b] = [1, 0]
  for (let i = 0; i < end; i++) {
    a = (a + (bytes[i] ?? 0)) % 65_521
    b = (b + a) % 65_521
  }
  bytes.writeBigInt64BE(BigInt(b) * 65_536n + BigInt(a), end)
}
