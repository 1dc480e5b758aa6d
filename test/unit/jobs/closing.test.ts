/** `close()` ends every background task of jobs. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StoreError } from '../../../src/index.js'
import { createFleet, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const DUE = Date.parse('2030-01-01T02:00Z')
const EVERY_MINUTE = { cron: '* * * * *' }
const nothing = () => {}
const fail = () => Promise.reject(new Error('the job failed'))
const refuseWrites = (fleet, suffix: string) => {
  fleet.intercept = ({ method, name }) => {
    if (method === 'writeRecord' && name.endsWith(suffix)) throw new StoreError('permission denied', 'none')
  }
}

/** Each brings a task of `replica` to the point at which it begins to send requests. */
const TASKS = {
  'a start, its upkeep and the reports of the replica': async (fleet, replica) => {
    replica.schedule(EVERY_MINUTE)
    await fleet.until(DUE - SECOND / 10)
  },
  'a run that outlasts close()': async (fleet, replica) => {
    replica.schedule({ ...EVERY_MINUTE, retries: 1, onError: nothing }, () => replica.sleep(HOUR))
    await fleet.until(DUE + 4 * SECOND)
  },
  'a visit': async (fleet, replica) => {
    replica.schedule({ cron: '0 0 1 * *' })
    await fleet.until(fleet.now() + 10 * MINUTE - SECOND / 10)
  },
  'an alert for a run elsewhere': async (fleet, replica) => {
    fleet.replica({ skewMs: SECOND }).schedule({ ...EVERY_MINUTE, onError: nothing }, fail)
    replica.schedule({ ...EVERY_MINUTE, onAlert: () => replica.sleep(SECOND) })
    await fleet.until(DUE + 3 * SECOND)
  },
  'an alert whose listener outlasts close()': async (fleet, replica) => {
    replica.schedule({ ...EVERY_MINUTE, onError: nothing, onAlert: () => replica.sleep(20 * SECOND) }, fail)
    await fleet.until(DUE)
  },
  'the inbox': async (fleet, replica) => {
    replica.schedule({ cron: '0 0 1 * *' })
    await fleet.until(DUE)
    await fleet.env.runUntil(fleet.replica().leases.triggerJob('job'))
    await fleet.until(DUE + 4 * SECOND)
  },
  'an archive': async (fleet, replica) => {
    replica.schedule(EVERY_MINUTE)
    await fleet.until(DUE + 4 * MINUTE)
  },
  'the unsaved end of a scheduled run': async (fleet, replica) => {
    replica.schedule(EVERY_MINUTE, () => refuseWrites(fleet, '#holdfast-history'))
    await fleet.until(DUE + SECOND)
  },
  'the unsaved end of once()': async (fleet, replica) => {
    await fleet.env.runUntil(replica.leases.once('job', { slot: 'a' }, () => refuseWrites(fleet, '#holdfast-history')))
    await fleet.until(fleet.now() + 2 * SECOND)
  },
  'a lost pause': async (fleet, replica) => {
    replica.schedule(EVERY_MINUTE)
    await fleet.until(DUE - 20 * SECOND)
    await fleet.env.runUntil(replica.leases.pauseJob('job'))
    await fleet.until(DUE - SECOND)
    fleet.loseData()
    refuseWrites(fleet, '#holdfast-control')
    await fleet.until(DUE)
  },
}

for (const [task, begin] of Object.entries(TASKS))
  test(`no request or timer follows close() during ${task}`, async () => {
    for (let delayMs = 0; delayMs < 2 * SECOND; delayMs += 170) {
      const fleet = createFleet('2030-01-01T01:59:30Z')
      const replica = fleet.replica({ hasSteadyWall: false })
      await begin(fleet, replica)
      await fleet.until(fleet.now() + delayMs)
      await fleet.env.runUntil(replica.leases.close().catch(nothing))
      const { sent } = replica
      // The work, a listener and the calls in flight can still end.
      await fleet.until(fleet.now() + 2 * MINUTE)
      const timers = []
      const { timer } = replica.clock
      replica.clock.timer = (...args) => timers.push(args[0]) && timer.apply(replica.clock, args)
      await fleet.until(fleet.now() + 5 * MINUTE)
      assert.deepEqual([replica.sent - sent, timers], [0, []], `close() after ${delayMs} ms`)
    }
  })

test('reads that wait for their turn at close() are not sent', async () => {
  const fleet = createFleet('2030-01-01T01:59:30Z', { roundTripMs: 400 })
  const replica = fleet.replica()
  for (let n = 0; n < 3_000; n++) replica.schedule(EVERY_MINUTE, undefined, `job ${n}`)
  await fleet.until(fleet.now() + 1)
  await fleet.env.runUntil(replica.leases.close())
  const { sent } = replica
  await fleet.until(DUE + MINUTE)
  assert.ok(sent < 3_000, `all ${sent} reads were sent before close()`)
  assert.equal(replica.sent, sent)
})

test('a call of history() that began before close() is still answered', async () => {
  const fleet = createFleet('2030-01-01T01:59:30Z')
  fleet.replica().schedule(EVERY_MINUTE, (_lease, _run, self) => self.sleep(HOUR))
  await fleet.until(DUE + SECOND)
  const { leases } = fleet.replica()
  const [job] = await fleet.env.runUntil(Promise.all([leases.history('job', { details: true }), leases.close()]))
  assert.deepEqual([job.state, job.replicas.state, job.detailsError], ['running', 'present', undefined])
})
