/** Starts a real kube-apiserver over one etcd member, on loopback ports. */
import { etcdMembers } from '../../../lab/torture/servers/etcd.js'
import { ApiServer } from '../../../lab/torture/servers/kubernetes.js'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { removeDataDirectory, temporaryDirectory } from '../../../lab/torture/servers/process.js'
import { until } from '../../../lab/torture/time.js'

export type KubernetesServer = Awaited<ReturnType<typeof kubernetesServer>>

export async function kubernetesServer(...extraArgs: string[]) {
  const home = temporaryDirectory('kubernetes')
  const [etcd] = await etcdMembers(home, 1, ['--unsafe-no-fsync', '--heartbeat-interval=20', '--election-timeout=100'])
  if (!etcd) throw new Error('etcd has no members')
  const server = new ApiServer(home, await freePort(), [`http://127.0.0.1:${etcd.port}`])
  const end = async () => {
    await Promise.all([server.kill(), etcd.kill()])
    await removeDataDirectory(home)
  }
  try {
    await etcd.start()
    await until('etcd serves requests', async () => 'header' in (await etcd.post('kv/range', { key: btoa('ready') })))
    await server.start(...extraArgs)
  } catch (error) {
    await end()
    throw error
  }
  const { port, caFile, keyFile, tokenFile } = server
  return {
    port,
    home,
    keyFile,
    /** The administrator's `kubernetesStore` options. */
    options: { server: `https://127.0.0.1:${port}`, kubernetesNamespace: 'default', caFile, tokenFile },
    /** Returns the administrator's store URL. The port may be that of a TCP proxy. */
    url: server.url.bind(server),
    request: server.request.bind(server),
    end,
  }
}
