/** Calls `bill()` of the given code twice, and stops itself after the first `checkFence()`. */
import { writeSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { checkFence } from '../../../src/fencing/index.js'
import type { Lease } from '../../../src/index.js'
import { runExample } from '../repository/manual.js'

const [url, key, code] = process.argv.slice(2)
const report = (event: string) => writeSync(1, `${JSON.stringify({ event })}\n`)

let hasPaused = false
const checkAndPause: typeof checkFence = async (lease, options) => {
  await checkFence(lease, options)
  if (hasPaused) return
  hasPaused = true
  report('checked')
  process.kill(process.pid, 'SIGSTOP')
  await sleep(50) // The server's notice arrives while no statement is running.
}

const bill = await runExample<(lease: Lease) => Promise<void>>(code, { pg, checkFence: checkAndPause }, 'bill')
const leases = await connect(url)
await leases.run(key, { ttlMs: 2_000 }, bill).catch(() => report('rejected'))
await leases.run(key, bill)
report('billed')
process.exit()
