/**
 * A child process that repeatedly acquires keys on a quorum. It prints one JSON line per lease, with times from the
 * shared host clock. IPC messages start and stop it.
 */
import { once } from 'node:events'
import { createLeases, systemEnvironment } from '../../../src/index.js'
import { openQuorum } from '../redis/quorum.js'

export interface Contender {
  readonly ports: readonly number[]
  readonly keys: readonly string[]
  readonly ttlMs: number
  readonly holdMs: number
  readonly maxTtlMs: number
  /** Default `false`. */
  readonly trustRestart?: boolean
}

export interface Grant {
  readonly key: string
  readonly requestedAt: number
  readonly from: number
  /** The time just before the release, or `from` if the lease had already expired. */
  readonly until: number
  readonly fence: string
}

const { ports, keys, ttlMs, holdMs, maxTtlMs, trustRestart = false } = JSON.parse(process.argv[2] ?? '{}') as Contender
const { clock, host } = systemEnvironment()
const pause = (ms: number) => new Promise<void>((resolve) => clock.timer(ms, resolve, { keepAlive: true }))
const report = (line: Grant | { readonly error: string }) => process.stdout.write(`${JSON.stringify(line)}\n`)

const store = await openQuorum(ports, { maxTtlMs, trustRestart }, { allowFewer: true })
const leases = createLeases(store, { ttlMs })
let isOver = false

async function contend(key: string): Promise<void> {
  while (!isOver) {
    const requestedAt = host.now()
    try {
      const lease = await leases.acquire(key, { waitMs: 10_000 })
      const from = host.now()
      await pause(holdMs)
      const [leftMs, now] = [lease.remainingMs, host.now()]
      report({ key, requestedAt, from, until: leftMs > 0 ? now : from, fence: `${lease.fence}` })
      await lease.release()
    } catch (error) {
      report({ error: `${error}` })
      await pause(20)
    }
  }
}

// Connect and probe the members before reporting readiness.
await leases.inspect('nothing').catch(() => null)
process.on('disconnect', () => process.exit(0))
process.send?.('ready')
await once(process, 'message')
process.once('message', () => {
  isOver = true
})
await Promise.all(keys.map(contend))
await leases.close().catch(() => {})
process.exit(0)
