/** Takes a key again and again, blocks for a seeded time, and prints when it saw the lease as held. */
import { existsSync, writeSync } from 'node:fs'
import { connect } from '../../../src/connect/index.js'
import type { Lease } from '../../../src/index.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'

const { url, key, seed, shortestMs, options, endFile } = JSON.parse(process.argv[2] as string)
const random = new SeededRandom(seed)
const hostMs = () => Number(process.hrtime.bigint() / 1_000n) / 1_000
const leases = await connect(url, { ...options, onWarning() {} })

function work(lease: Lease): void {
  const hold = { from: hostMs(), to: 0, isLost: false, isRevived: false }
  const until = hold.from + shortestMs + 1.5 * options.ttlMs * random.next()
  for (let at = hold.from; at < until; at = hostMs()) {
    if (lease.remainingMs === 0) hold.isLost = true
    else Object.assign(hold, { to: at, isRevived: hold.isLost })
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10)
  }
  if (hold.to > 0) writeSync(1, `${JSON.stringify(hold)}\n`)
}

while (!existsSync(endFile)) await leases.run(key, { waitMs: options.ttlMs }, work).catch(() => {})
await leases.close().catch(() => {})
