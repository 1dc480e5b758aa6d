/**
 * Counts the locks that a library loses in a stall that is much shorter than the TTL. The faults of the torture harness
 * cannot show this, because each lasts until the holder has lost its lock.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { launchRedis } from '../../lab/torture/deployments/redis.js'
import type { Section } from '../../lab/torture/worker/protocol.js'
import { connect } from '../../src/connect/index.js'
import { tcpProxy } from '../../src/verification/faults/tcp-proxy.js'
import { PEERS, peerClients } from './peers.js'

export const STALLED_LOCKS = 30
export const STALL_TTLS = 0.4

interface Library {
  hold(key: string, section: Section): Promise<unknown>
  close(): unknown
}

/** The timeouts are those of the torture harness's workers. */
async function open(library: string, urls: readonly string[], ttlMs: number): Promise<Library> {
  const peer = PEERS[library]
  if (peer) {
    const clients = peerClients(peer, urls, ttlMs)
    await Promise.all(clients.map((client) => new Promise((resolve) => client.once('ready', resolve))))
    return {
      hold: (key, section) => peer.open({ clients, key, ttlMs })(section, new AbortController().signal),
      close: () => clients.map((client) => client.disconnect()),
    }
  }
  const quorum = { memberTimeoutMs: ttlMs / 5 }
  const leases = await connect(urls, { ttlMs, callTimeoutMs: ttlMs / 2, quorum, onWarning() {} })
  // This waits for the restart grace period of the new servers.
  await leases.run('ready', { waitMs: 10 * ttlMs }, () => {})
  return { hold: (key, section) => leases.run(key, (lease) => section(lease)), close: () => leases.close() }
}

/** The locks are taken at even intervals over one TTL, so that the stall meets every phase of their renewals. */
export async function locksLostInStall(library: string, ttlMs: number): Promise<number> {
  const { servers, urls, end } = await launchRedis(ttlMs, 5)
  const proxies = await Promise.all(servers.map(({ port }) => tcpProxy({ port })))
  const proxied = urls.map((url, index) => url.replace(/:\d+/, `:${proxies[index]?.port}`))
  const { hold, close } = await open(library, proxied, ttlMs)
  const finish = new AbortController()
  const finished = new Promise((resolve) => finish.signal.addEventListener('abort', resolve))
  const grants: Parameters<Section>[0][] = []
  const holds: Promise<unknown>[] = []
  const countLost = () => grants.filter(({ signal, remainingMs }) => signal.aborted || remainingMs === 0).length
  try {
    for (let index = 0; index < STALLED_LOCKS; index++) {
      const section: Section = async (grant) => void (grants.push(grant) && (await finished))
      holds.push(hold(`key-${index}`, section).catch(() => {}))
      await sleep(ttlMs / STALLED_LOCKS)
    }
    if (grants.length < STALLED_LOCKS || countLost() > 0) throw new Error(`${library} lacked a lock before the stall`)
    for (const proxy of proxies) proxy.hang()
    await sleep(STALL_TTLS * ttlMs)
    for (const proxy of proxies) proxy.heal()
    await sleep(ttlMs)
    return countLost()
  } finally {
    finish.abort()
    await Promise.all(holds)
    await close()
    await Promise.all(proxies.map((proxy) => proxy.close()))
    await end()
  }
}
