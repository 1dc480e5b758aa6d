/** `idle-holder.js PATH`: holds leases, goes idle when stdin ends, and prints on exit how many are still valid. */
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, type Lease } from '../../../src/index.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'

const leases = createLeases(sqliteStore({ path: process.argv[2] ?? '' }), { ttlMs: 12_000, renewEveryMs: 1_000 })
const held: Lease[] = []
// Spread the heartbeats, so that their renewals overlap once they block.
for (let i = 0; i < 20; i++) {
  held.push(await leases.acquire(`key ${i}`))
  await sleep(50)
}
process.on('exit', () => console.log(`valid ${held.filter((lease) => lease.held).length}`))
// Stay until every heartbeat has met the fault.
process.stdin.resume().on('end', () => sleep(1_200))
console.log('ready')
