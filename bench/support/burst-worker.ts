/** Runs one burst in a new process, with default options, and prints the result as JSON. */
import assert from 'node:assert/strict'
import { setImmediate, setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../src/connect/index.js'
import { DEFAULTS } from '../../src/index.js'

export interface BurstResult {
  /** The time until every call was served. */
  readonly seconds: number
  /** The client's CPU time, including holding and releasing. */
  readonly cpuSeconds: number
  readonly peakMb: number
}

const [shape, count, ...urls] = process.argv.slice(2)
const leases = await connect(urls.length > 1 ? urls : urls[0], { namespace: `burst-${process.pid}` })
const burst = <T>(call: (index: number) => Promise<T>) =>
  Promise.all(Array.from({ length: Number(count) }, (_, index) => call(index)))

/** Holds the keys for longer than their TTL. Returns the time at which the last one was granted. */
async function holdKeys(): Promise<number> {
  const held = await burst((index) => leases.acquire(`key ${index}`))
  const servedAt = performance.now()
  await sleep(DEFAULTS.ttlMs + 500)
  for (const lease of held) lease.assertHeld()
  assert.deepEqual(new Set(await Promise.all(held.map((lease) => lease.release()))), new Set(['released']))
  return servedAt
}

async function contend(): Promise<number> {
  let latestFence = -1n
  const bystander = leases.acquire('bystander')
  await burst(() =>
    leases.run('key', async ({ fence }) => {
      assert.ok(fence > latestFence, 'the fencing token did not increase')
      latestFence = fence
      await setImmediate()
      assert.equal(latestFence, fence, 'two holders overlapped')
    }),
  )
  assert.equal(await (await bystander).release(), 'released')
  return performance.now()
}

const [startedAt, cpuBefore] = [performance.now(), process.cpuUsage()]
const servedAt = await (shape === 'keys' ? holdKeys() : contend())
const { user, system } = process.cpuUsage(cpuBefore)
const result: BurstResult = {
  seconds: (servedAt - startedAt) / 1e3,
  cpuSeconds: (user + system) / 1e6,
  peakMb: process.resourceUsage().maxRSS / 1024,
}
console.log(JSON.stringify(result))
await leases.close()
