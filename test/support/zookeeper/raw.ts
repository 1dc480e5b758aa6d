/** A protocol client without a store, for inspecting and changing znodes in tests. */

import { systemEnvironment } from '../../../src/runtime/environment.js'
import { Client, type ClientOptions } from '../../../src/stores/zookeeper/client/client.js'
import { codeOf } from '../../../src/stores/zookeeper/client/errors.js'
import { getChildren, type Request, sync } from '../../../src/stores/zookeeper/client/messages.js'
import { NEVER_CANCELLED } from '../../../src/util/cancellation.js'
import type { ZookeeperServer } from '../servers/zookeeper.js'

type Auth = { readonly user: string; readonly password: string } | undefined

export interface RawClient {
  readonly client: Client
  send<T>(request: Request<T>): Promise<T>
  /** Lists a znode's children after syncing with the leader. Returns none if it does not exist. */
  children(path: string): Promise<string[]>
  /** Every path below this one. */
  below(path: string): Promise<string[]>
  close(): Promise<void>
}

export async function rawClient(
  server: ZookeeperServer,
  auth?: Auth,
  options: Partial<ClientOptions> = {},
): Promise<RawClient> {
  const client = new Client({
    servers: [{ host: '127.0.0.1', port: server.port }],
    tls: server.certificates && { ca: server.certificates.ca },
    credentials: auth ? `${auth.user}:${auth.password}` : null,
    timeoutMs: 30_000,
    environment: systemEnvironment(),
    onExpired: () => {},
    onResumed: () => {},
    ...options,
  })
  await client.ensureConnected(NEVER_CANCELLED)
  const children = async (path: string): Promise<string[]> => {
    const [, names] = await Promise.all([
      client.send(sync(path)),
      client.send(getChildren(path)).catch((error) => (codeOf(error) === 'no-node' ? [] : Promise.reject(error))),
    ])
    return names
  }
  const below = async (path: string): Promise<string[]> => {
    const paths = (await children(path)).map((name) => `${path === '/' ? '' : path}/${name}`)
    return [...paths, ...(await Promise.all(paths.map(below))).flat()]
  }
  return { client, send: (request) => client.send(request), children, below, close: () => client.close(1_000) }
}
