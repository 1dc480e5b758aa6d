/** Two replicas of a quiet service. Prints how many objects they keep, about every ten seconds, until stdin ends. */
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { queryObjects } from 'node:v8'
import { connect } from '../../../src/connect/index.js'
import type { LeaseEvent } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { until } from '../waiting/until.js'

export interface Counts {
  readonly promises: number
  readonly objects: number
}

export type UptimeEvent =
  | ({ readonly event: 'counts' } & Counts)
  /** `log` has what the replicas did, and every loss or error, in order. */
  | { readonly event: 'end'; readonly log: readonly string[] }

const COUNT_EVERY_MS = 5_000
const CALL_EVERY_MS = 250
const WAIT = { waitMs: Number.POSITIVE_INFINITY }

const [namespace, ...urls] = process.argv.slice(2)
const log: string[] = []
const onError = (error: unknown): void => void log.push(String(error))
const observe = (event: LeaseEvent): void => {
  if (event.type === 'lost') log.push(`lost ${event.key}: ${event.reason}`)
}
const logged = (entry: string): Promise<void> => until(entry, async () => log.includes(entry), 60_000)
// A count blocks the event loop, for seconds on a busy machine.
const ttlMs = 30_000
const options = { namespace, ttlMs, renewEveryMs: 2_000, callTimeoutMs: 5_000, waitForStore: true, observe }
const [first, second] = await Promise.all([1, 2].map(() => connect(urls.length > 1 ? urls : urls[0], options)))

const lead =
  (entry: string) =>
  ({ signal }: { signal: AbortSignal }) => {
    log.push(entry)
    return once(signal, 'abort')
  }
const leader = first.elect('leader', { onError }, lead('the leader leads'))
await logged('the leader leads')
second.elect('leader', { onError }, lead('the standby leads'))
const reader = await first.readWrite('catalog').read.acquire(WAIT)
const writer = second.readWrite('catalog').write.run(WAIT, () => log.push('the writer writes'))
const cron = `0 ${(new Date().getUTCHours() + 12) % 24} * * *`
schedule(first, 'nightly', { cron, timeZone: 'UTC', onError }, () => log.push('the job runs'))

const print = (event: UptimeEvent): void => console.log(JSON.stringify(event))
const input = process.stdin.resume()

/** Makes calls on one key, because new keys would fill bounded caches. Returns whether to go on. */
async function serve(): Promise<boolean> {
  const endsAt = performance.now() + COUNT_EVERY_MS
  while (performance.now() < endsAt && !input.readableEnded)
    await Promise.all([first.run('call', WAIT, () => {}), sleep(CALL_EVERY_MS)])
  return !input.readableEnded
}

// Pools open their connections during the first calls.
await serve()
while (await serve()) {
  const promises = queryObjects(Promise, { format: 'count' })
  // The leases need renewing between two counts.
  await serve()
  print({ event: 'counts', promises, objects: queryObjects(Object, { format: 'count' }) })
}

log.push('counted')
await reader.release()
await writer
await leader.stop()
await logged('the standby leads')
print({ event: 'end', log })
await Promise.all([first.close(), second.close()])
