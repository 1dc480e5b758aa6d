/** Brings a znode's sequence counter close to overflow by editing a server snapshot. */
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createContainer, createPersistent } from '../../../src/stores/zookeeper/client/messages.js'
import type { ZookeeperServer } from '../servers/zookeeper.js'
import { rawClient } from './raw.js'

export const MAX_SEQUENCE = 2 ** 31 - 1

/**
 * Creates a container whose sequence counter is `count`, restarting the server. Returns the path of a placeholder child
 * that prevents the container's removal.
 */
export async function createParentWithCounter(
  server: ZookeeperServer,
  parentPath: string,
  count: number,
): Promise<string> {
  const raw = await rawClient(server)
  const [, root, namespace] = parentPath.split('/')
  // The ancestors may already exist.
  await raw.send(createPersistent(`/${root}`, Buffer.alloc(0), 'anyone')).catch(() => {})
  await raw.send(createContainer(`/${root}/${namespace}`, 'anyone')).catch(() => {})
  await raw.send(createContainer(parentPath, 'anyone'))
  const placeholder = await raw.send(createPersistent(`${parentPath}/placeholder`, Buffer.alloc(0), 'anyone'))
  await raw.close()
  // The server writes a full snapshot on every start.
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
  setCount(bytes, parentPath, count)
  writeFileSync(join(data, newest), bytes)
  for (const name of files) if (name.startsWith('log')) rmSync(join(data, name))
  await server.start()
  return placeholder.path
}

/** Patches the counter. A snapshot record is: path, data, ACL reference, four longs, version, counter. */
function setCount(bytes: Buffer, path: string, count: number): void {
  const length = Buffer.alloc(4)
  length.writeInt32BE(path.length)
  const dataAt = bytes.indexOf(Buffer.concat([length, Buffer.from(path)])) + 4 + path.length
  const statAt = dataAt + 4 + Math.max(bytes.readInt32BE(dataAt), 0) + 8
  bytes.writeInt32BE(count, statAt + 4 * 8 + 4)
  // The file ends with an Adler-32 checksum of the preceding bytes, and the string "/".
  const end = bytes.length - 13
  let [a, b] = [1, 0]
  for (let i = 0; i < end; i++) {
    a = (a + (bytes[i] ?? 0)) % 65_521
    b = (b + a) % 65_521
  }
  bytes.writeBigInt64BE(BigInt(b) * 65_536n + BigInt(a), end)
}
