/** A process that holds some keys on etcd until it is killed. */
import { createLeases } from '../../../src/index.js'
import { type EtcdOptions, etcdStore } from '../../../src/stores/etcd.js'

const { options, ttlMs, names } = JSON.parse(process.argv[2] ?? '') as {
  options: EtcdOptions
  ttlMs: number
  names: readonly string[]
}
const leases = createLeases(etcdStore(options), { ttlMs })
await Promise.all(names.map((name) => leases.acquire(name)))
process.send?.('held')
process.on('disconnect', () => process.exit())
