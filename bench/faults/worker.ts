/** A torture worker for the peer library that the first argument names. */
import { Redis } from 'ioredis'
import { serveWorker } from '../../src/verification/torture/worker/serve.js'
import { PEERS } from './peers.js'

serveWorker(async ({ urls, namespace: key, ttlMs }) => {
  const peer = PEERS[process.argv[2] ?? '']
  if (!peer) throw new Error(`unknown library. Valid names: ${Object.keys(PEERS).join(', ')}`)
  // The timeout equals the member timeout of holdfast's workers.
  const options = peer.hasTimeout ? { commandTimeout: ttlMs / 5, enableOfflineQueue: false } : {}
  const clients = urls.map((url) => new Redis(Number(new URL(url).port), '127.0.0.1', options).on('error', () => {}))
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
