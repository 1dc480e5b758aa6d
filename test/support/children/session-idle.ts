/** Uses a SQL store, waits for SIGUSR2 (the link is dead by then), and finishes without closing the store. */
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases } from '../../../src/index.js'
import { openSessionStore } from '../sql-session/stores.js'

const [database = '', pending] = process.argv.slice(2)
const store = await openSessionStore(JSON.parse(database))
const leases = createLeases(store, { ttlMs: 4_000, callTimeoutMs: 2_000 })
await leases.run(`idle ${pending}`, async () => {})
const running = setInterval(() => {}, 1_000)
const linkIsDead = once(process, 'SIGUSR2')
process.stderr.write('ready')
await linkIsDead
// Keepalives are sent every half TTL.
if (pending === 'keepalive') await sleep(2_500)
else await leases.inspect('k').catch(() => {})
clearInterval(running)
