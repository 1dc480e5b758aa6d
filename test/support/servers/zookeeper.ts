import { freePort } from '../../../lab/torture/servers/ports.js'
import { type ZookeeperOptions as LaunchOptions, ZookeeperServer } from '../../../lab/torture/servers/zookeeper.js'
import { makeCertificates } from './certificates.js'

export { ZookeeperServer }

export type ZookeeperOptions = Omit<LaunchOptions, 'tls'> & { readonly tls?: boolean }

/** Starts a standalone server and waits until it is ready. The caller must call `end()`. */
export async function zookeeperServer(options: ZookeeperOptions = {}): Promise<ZookeeperServer> {
  const port = await freePort()
  const tls = options.tls ? makeCertificates : undefined
  const server = new ZookeeperServer(port, tls ? await freePort() : port, { ...options, tls })
  try {
    await server.start()
    return server
  } catch (error) {
    await server.end()
    throw error
  }
}
