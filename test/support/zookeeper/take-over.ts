/** Who holds next on ZooKeeper, and when: after a kill -9 of the holder, and when its host has fallen silent. */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { tcpProxy } from '../../../src/faults/index.js'
import { createLeases, systemEnvironment } from '../../../src/index.js'
import { getChildren, getData } from '../../../src/stores/zookeeper/client/messages.js'
import { keyPath } from '../../../src/stores/zookeeper/keys.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import type { ZookeeperServer } from '../servers/zookeeper.js'
import { SessionWorker } from '../sql-session/workers.js'
import { rawClient } from './raw.js'

const { host } = systemEnvironment()

/** Milliseconds from the kill of a holder to the next one, for `count` keys at once. */
export async function takeOvers(server: ZookeeperServer, sessionTimeoutMs: number, count: number): Promise<number[]> {
  const one = async (_: unknown, number: number): Promise<number> => {
    const config = { host: '127.0.0.1', port: server.port, user: '', database: '' }
    // Its first questions go to a server that starts four others at once.
    const callTimeoutMs = Math.floor(sessionTimeoutMs / 2)
    const job = { kind: 'zookeeper', config, key: `killed ${number}`, ttlMs: sessionTimeoutMs, callTimeoutMs } as const
    const options = { sessionTimeoutMs }
    const holder = new SessionWorker({ ...job, options })
    await holder.hear('held')
    const waiter = new SessionWorker({ ...job, options })
    await waiter.hear('started')
    const killedAt = host.now()
    await holder.kill()
    const { at } = await waiter.hear('held')
    await waiter.kill()
    return at - killedAt
  }
  return Promise.all(Array.from({ length: count }, one))
}

export interface Silence {
  /** After the cut: the holder stops believing, and the server removes its node. */
  readonly stoppedMs: number
  readonly freedMs: number
}

/** Nothing arrives any more, and nobody is told: `count` holders at once, each on a line of its own. */
export async function silences(server: ZookeeperServer, sessionTimeoutMs: number, count: number): Promise<Silence[]> {
  const admin = await rawClient(server)
  const one = async (_: unknown, number: number): Promise<Silence> => {
    const link = await tcpProxy({ port: server.port })
    const store = zookeeperStore({ servers: `127.0.0.1:${link.port}`, sessionTimeoutMs })
    // Nobody has to be quick before the cut.
    await store.probe({ signal: new AbortController().signal })
    const leases = createLeases(store, { ttlMs: sessionTimeoutMs, callTimeoutMs: Math.floor(sessionTimeoutMs / 3) })
    try {
      const key = { namespace: 'default', name: `silent ${number}` }
      const lease = await leases.acquire(key.name)
      const stopped = new Promise<number>((resolve) =>
        lease.signal.addEventListener('abort', () => resolve(host.now())),
      )
      const folder = keyPath('/holdfast', key)
      const [node] = await admin.ask(getChildren(folder))
      const path = `${folder}/${node}`
      const freed = new Promise<number>((resolve, reject) => {
        admin.client.watch(getData(path, true), 'data', path, () => resolve(host.now())).catch(reject)
      })
      // At a different moment of its heartbeats each time.
      await sleep((sessionTimeoutMs * (1 + number / count)) / 2)
      lease.signal.throwIfAborted()
      const cutAt = host.now()
      link.hole()
      const [stoppedAt, freedAt] = await Promise.all([stopped, freed])
      return { stoppedMs: stoppedAt - cutAt, freedMs: freedAt - cutAt }
    } finally {
      // What is silent cannot be let go of.
      await leases.close().catch(() => {})
      await link.close()
    }
  }
  const all = await Promise.allSettled(Array.from({ length: count }, one))
  await admin.close()
  return all.map((each) => (each.status === 'fulfilled' ? each.value : assert.fail(each.reason)))
}
