/**
 * One process with several waiters in the line for one key of a Redis server. Tells each turn on stdout, one line of JSON for each of its
 * moments, on the clock that all processes of the host share.
 */
import { createLeases, type LeaseEvent, systemEnvironment } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { CLIENTS } from '../servers/redis-clients.js'

export interface LineOrder {
  readonly port: number
  readonly slot: number
  readonly waiters: number
  readonly ttlMs: number
  readonly holdMs: number
  readonly thinkMs: number
  /** This part of all waits is cancelled after a random time. */
  readonly abortShare: number
}

/** `asked`: its first question is answered, and was sent then · `held` · `freed`: it is about to let go · `left`: it waits no longer. */
export interface LineMoment {
  readonly event: 'asked' | 'held' | 'freed' | 'left' | 'error'
  readonly waiter: string
  readonly at: number
  readonly sentAt?: number
  readonly fence?: string
  /** When it stops believing, if it does nothing more. */
  readonly until?: number
  readonly message?: string
}

const order = JSON.parse(process.argv[2] ?? '{}') as LineOrder
const { clock, host } = systemEnvironment()
const pause = (ms: number) => new Promise<void>((resolve) => clock.timer(ms, resolve, { keepAlive: true }))
const tell = (event: LineMoment['event'], waiter: string, facts: Partial<LineMoment> = {}) =>
  process.stdout.write(`${JSON.stringify({ event, waiter, at: host.now(), ...facts })}\n`)

const library = CLIENTS[order.slot % CLIENTS.length]
if (!library) throw new Error('no client library')
const client = await library.open({ port: order.port, connect: false, also: { lazyConnect: true } })
const store = redisStore(client, { trustRestart: true })
let stopped = false

async function wait(waiter: string): Promise<void> {
  const observe = (event: LeaseEvent) => {
    if (event.type === 'attempt' && event.attempt === 1)
      tell('asked', waiter, { sentAt: host.now() - event.durationMs })
  }
  const leases = createLeases(store, { ttlMs: order.ttlMs, observe })
  while (!stopped) {
    await pause(order.thinkMs * (0.5 + Math.random()))
    const cancel = new AbortController()
    const isImpatient = Math.random() < order.abortShare
    if (isImpatient) clock.timer(Math.random() * order.ttlMs, () => cancel.abort(new Error('impatient')))
    try {
      const lease = await leases.acquire('line', { signal: cancel.signal })
      tell('held', waiter, { fence: `${lease.fence}`, until: host.now() + lease.remainingMs })
      await pause(order.holdMs)
      tell('freed', waiter, { fence: `${lease.fence}` })
      await lease.release()
    } catch (error) {
      if (error === cancel.signal.reason) tell('left', waiter)
      else tell('error', waiter, { message: `${error}` })
    }
  }
  await leases.close()
}

process.on('message', () => {
  stopped = true
})
process.on('disconnect', () => process.exit(0))
const all = Array.from({ length: order.waiters }, (_, number) => wait(`${process.pid}:${number}`))
process.send?.('started')
await Promise.all(all)
process.exit(0)
