/** Uses a store before and after the parent injects a fault, and then finishes without calling `close()`. */
import { once } from 'node:events'
import { createLeases } from '../../../src/index.js'

const [kind, address = '', after] = process.argv.slice(2)
const store =
  kind === 'etcd'
    ? (await import('../../../src/stores/etcd.js')).etcdStore({ endpoints: `http://${address}` })
    : (await import('../../../src/stores/zookeeper.js')).zookeeperStore({ servers: address, sessionTimeoutMs: 4_000 })
await store.probe({ signal: new AbortController().signal })
const leases = createLeases(store, { namespace: address, ttlMs: 4_000, callTimeoutMs: 2_000 })
const lease = after === 'idle' ? null : await leases.acquire('held')
process.stdout.write('ready\n')
await once(process.stdin.resume(), 'end')
if (lease) await Promise.allSettled([leases.tryAcquire('other').then((other) => other?.release()), lease.release()])
process.stdout.write('finished\n')
