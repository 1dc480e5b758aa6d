/**
 * One process that takes the same keys again and again through a quorum, each as soon as it can. Tells each turn on stdout, one line of
 * JSON, on the clock that all processes of the host share. Begins and ends when it is told to.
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

export interface Turn {
  readonly key: string
  readonly askedAt: number
  readonly from: number
  /** Just before it let go, or when it stopped believing. */
  readonly until: number
  readonly fence: string
}

const { ports, keys, ttlMs, holdMs, maxTtlMs, trustRestart = false } = JSON.parse(process.argv[2] ?? '{}') as Contender
const { clock, host } = systemEnvironment()
const pause = (ms: number) => new Promise<void>((resolve) => clock.timer(ms, resolve, { keepAlive: true }))
const tell = (line: Turn | { readonly error: string }) => process.stdout.write(`${JSON.stringify(line)}\n`)

const store = await openQuorum(ports, { maxTtlMs, trustRestart }, { allowFewer: true })
const leases = createLeases(store, { ttlMs })
let isOver = false

async function contend(key: string): Promise<void> {
  while (!isOver) {
    const askedAt = host.now()
    try {
      const lease = await leases.acquire(key, { waitMs: 10_000 })
      const from = host.now()
      await pause(holdMs)
      // Read in this order: what is left may only be less by now.
      const [leftMs, now] = [lease.remainingMs, host.now()]
      tell({ key, askedAt, from, until: leftMs > 0 ? now : from, fence: `${lease.fence}` })
      await lease.release()
    } catch (error) {
      tell({ error: `${error}` })
      await pause(20)
    }
  }
}

// Connected, and acquainted with the members, before it begins.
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
