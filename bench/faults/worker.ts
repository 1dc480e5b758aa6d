/** A torture worker for the peer library that the first argument names. */
import { serveWorker } from '../../lab/torture/worker/serve.js'
import { PEERS, peerClients } from './peers.js'

serveWorker(async ({ urls, namespace: key, ttlMs }) => {
  const peer = PEERS[process.argv[2] ?? '']
  if (!peer) throw new Error(`unknown library. Valid names: ${Object.keys(PEERS).join(', ')}`)
  const clients = peerClients(peer, urls, ttlMs)
  const attempt = peer.open({ clients, key, ttlMs })
  return {
    attempt: (_workload, section, signal) => attempt(section, signal),
    isExpected: (error) => (error as Error).name === 'ExecutionError',
    isLocked: async () => (await Promise.all(clients.map((each) => each.exists(key, `mutex:${key}`)))).some(Boolean),
    async close() {
      for (const client of clients) client.disconnect()
    },
  }
})
