/** A child process in which three callers keep one key busy. It reports each lease, and runs until it is killed. */
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases } from '../../../src/index.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'

const leases = createLeases(sqliteStore({ path: process.argv[2] ?? '' }))
const work = () => {
  process.send?.('granted')
  return sleep(10)
}
const loop = async () => {
  for (;;) await leases.run('k', { waitMs: Number.POSITIVE_INFINITY }, work)
}
process.on('disconnect', () => process.exit())
await Promise.all([loop(), loop(), loop()])
