/** An application in virtual time, with a leader, a job and a steady load of locks. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createLeases, type Leases } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { faultyStore } from '../../../src/verification/faults/faulty-store.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'
import { ManualClock } from '../../../src/verification/testing/manual-clock.js'

export const START_TIME = Date.UTC(2030, 0, 1)
export const keyLabel = (key: string): string => key.split(':')[0]

/** Each incident has the name of the alert that should report it. */
export const INCIDENTS = [
  'LeaseLost',
  'HeartbeatSlow',
  'WaitingLong',
  'StoreUnavailable',
  'NoLeader',
  'JobOverdue',
  'JobFailed',
  'JobPausedLong',
] as const
export type Incident = (typeof INCIDENTS)[number]

/** Returns a function that starts an incident, if it is given one, and then runs the application for a minute. */
export function startApplication(report: (leases: Leases) => void): (incident?: Incident) => Promise<void> {
  const clock = new ManualClock(START_TIME)
  const environment = { clock, host: { identity: null, now: () => clock.now() }, random: new SeededRandom('alerts') }
  const server = memoryServer({ environment })
  const store = faultyStore(server.connect(), { clock })
  const options = { environment, ttlMs: 30_000, onWarning() {} }
  const [leases, other] = [createLeases(store, options), createLeases(server.connect(), options)]
  report(leases)

  let work = (): unknown => undefined
  let orders = 0
  let orderWaitMs = 0
  const election = leases.elect('leader', { onError() {} }, ({ signal }) => once(signal, 'abort'))
  schedule(leases, 'job', { cron: '*/2 * * * *', timeZone: 'UTC', onError() {} }, () => work())
  const incidents: Record<Incident, () => unknown> = {
    LeaseLost: () => other.revoke('leader', { force: true }),
    HeartbeatSlow: () => store.delayReplies(3_500, 'renew'),
    WaitingLong: () => (orderWaitMs = 90_000),
    StoreUnavailable: () => store.fail('none', 'acquire'),
    NoLeader: () => election.stop(),
    JobOverdue: () => (work = () => new Promise(() => {})),
    JobFailed: () => (work = () => assert.fail()),
    JobPausedLong: () => other.pauseJob('job'),
  }
  return async (incident) => {
    if (incident) void incidents[incident]()
    const key = `order:${orders++}`
    const rival = await other.acquire(key)
    clock.timer(orderWaitMs, () => void rival.release())
    leases.run(key, { waitMs: orderWaitMs + 1_000 }, () => {}).catch(() => {})
    await clock.advance(60_000)
  }
}
