/** One API server over three etcd members. A majority always keeps its data, so no check is waived. */
import { apiServer, findApiServer } from '../servers/kubernetes.js'
import { remove, temporaryDirectory } from '../servers/process.js'
import { launchEtcd } from './consensus.js'
import { type Deployment, NO_TABLE, type ServerFault } from './deployment.js'

/** An abandoned lease ends late by the default `maxClockSkewMs`, and by up to twice the resolution of `Date`. */
const LATE_MS = 3_000

export async function launchKubernetes(ttlMs: number): Promise<Deployment> {
  findApiServer()
  const etcd = await launchEtcd(ttlMs)
  const home = temporaryDirectory('kubernetes')
  const hosts = etcd.urls.flatMap((url) => url.slice('etcd://'.length).split(','))
  const server = await apiServer(
    home,
    hosts.map((host) => `http://${host}`),
  )
  const restartEtcd = etcd.faults.restart as ServerFault
  return {
    urls: [server.url()],
    ttlMs,
    sessionMs: ttlMs + LATE_MS,
    faults: {
      ...etcd.faults,
      restart: {
        ...restartEtcd,
        async inject(key, random, downMs) {
          await server.kill()
          await restartEtcd.inject(key, random, downMs)
          await server.start()
          return undefined
        },
      },
      'clock-step': 'libfaketime has no effect on Go programs',
      'open-transaction': NO_TABLE,
      'read-only': 'an API server is never read-only',
    },
    end: () => Promise.all([server.kill(), etcd.end()]).then(() => remove(home)),
  }
}
