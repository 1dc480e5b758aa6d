/** Runs the scenario named by the first argument, and must then exit without calling `close()`. */

import { createLeases } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { faultyStore } from '../../../src/verification/faults/index.js'

const [scenario] = process.argv.slice(2)
const store = faultyStore(memoryStore())
const leases = createLeases(store, {
  ttlMs: 60_000,
  ...(scenario === 'released during a renewal' && { renewEveryMs: 50 }),
})

if (scenario === 'process.exit while held') {
  await leases.acquire('k')
  process.exit(0)
}
if (scenario === 'held to the last statement' || scenario === 'dropped') {
  let lease: unknown = await leases.acquire('k')
  if (scenario === 'dropped') lease = null
  if (lease) console.log('held')
}
if (scenario === 'released') {
  const lease = await leases.acquire('k')
  console.log(await lease.release())
}
if (scenario === 'released during a renewal') {
  store.delayReplies(120, 'renew')
  const result = leases.run('k', async () => {
    while (store.count('renew') === 0) await new Promise((resolve) => setTimeout(resolve, 5))
    return 'done'
  })
  console.log(await result, store.count('renew'))
}
if (scenario === 'never granted') {
  await leases.acquire('k')
  await leases.acquire('k', { waitMs: 100 }).catch((error) => console.log(error.code))
}
