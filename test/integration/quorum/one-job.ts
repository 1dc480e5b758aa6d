/** Holds a lease on the quorum at the given ports until stdin ends, and closes nothing afterwards. */
import { once } from 'node:events'
import { createLeases } from '../../../src/index.js'
import { openQuorum } from '../../support/redis/quorum.js'

const leases = createLeases(await openQuorum(process.argv.slice(2).map(Number)), { ttlMs: 30_000 })
await leases.run(`job ${process.pid}`, async () => {
  console.log('held')
  await once(process.stdin.resume(), 'end')
})
