/** Runs `checkCallsBeforeBlocks` beside a steady load. The arguments are a namespace and the store's URLs. */
import assert from 'node:assert/strict'
import { connect } from '../../../src/connect/index.js'
import { checkCallsBeforeBlocks } from './blocked-calls.js'

const [namespace, ...urls] = process.argv.slice(2)
const options = { heartbeat: 'thread', namespace, ttlMs: 8_000, callTimeoutMs: 4_000, onWarning() {} }
await using leases = await connect(urls.length > 1 ? urls : urls[0], options)
await leases.once('warm-up', { everyMs: 1_000, waitMs: 30_000 }, () => {})
let isRunning = true
const load = Array.from({ length: 4 }, async (_, n) => {
  while (isRunning) await leases.run(`load ${n}`, { waitMs: 0 }, (lease) => lease.assertHeld())
})
const checked = checkCallsBeforeBlocks(leases, options.ttlMs).finally(() => {
  isRunning = false
})
const results = await Promise.allSettled([checked, ...load])
assert.deepEqual(
  results.flatMap(({ reason }) => reason?.message ?? []),
  [],
)
