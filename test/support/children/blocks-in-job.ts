/**
 * Runs a scheduled job whose work prints a line and blocks the event loop. Warnings go to stdout too.
 * Usage: node blocks-in-job.js URL KEY BLOCK_MS [thread]
 */
import { writeSync } from 'node:fs'
import { connect } from '../../../src/connect/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'

const [url, key, blockMs, heartbeat] = process.argv.slice(2)
const onWarning = ({ code, message }) => code === 'HOLDFAST_HISTORY' && writeSync(1, `${message}\n`)
const options = { label: 'blocker', ttlMs: 6_000, callTimeoutMs: 2_500, waitForStore: true, onWarning }
const leases = await connect(url, { ...options, ...(heartbeat && { heartbeat }) })
await leases.run(key, { waitMs: 60_000 }, () => {})
const at = new Date(Date.now() + 2_000)
const cron = `${at.getUTCSeconds()} ${at.getUTCMinutes()} ${at.getUTCHours()} * * *`
const job = schedule(leases, key, { cron }, () => {
  writeSync(1, 'started\n')
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(blockMs))
  void job.stop().then(() => leases.close())
})
