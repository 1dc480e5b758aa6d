/** A schedule reads its history only when its view of it is too old. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StoreError } from '../../../src/index.js'
import { HistoryRecord } from '../../../src/jobs/history/record.js'
import { createFleet, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const DUE = Date.parse('2030-01-01T02:00Z')

/** The first replica's clock is ahead, so it runs every time. Returns the reads of ten minutes. */
async function readsOf(options, workMs: number) {
  const fleet = createFleet('2030-01-01T01:58:30Z', { roundTripMs: 10 })
  const replicas = [fleet.replica({ skewMs: 5, hasSteadyWall: false }), fleet.replica({ hasSteadyWall: false })]
  for (const each of replicas) each.schedule({ cron: '* * * * *', ...options }, () => each.sleep(workMs))
  await fleet.until(DUE - 10 * SECOND)
  const reads = replicas.map(() => ({}))
  fleet.intercept = ({ method, name, replica }) => {
    const counts = reads[replicas.indexOf(replica)]
    if (method === 'peekRecord' && /^job(#holdfast-history)?$/.test(name)) counts[name] = (counts[name] ?? 0) + 1
  }
  await fleet.until(DUE + 10 * MINUTE - 10 * SECOND)
  assert.deepEqual(await fleet.outcomes(), Array(10).fill('succeeded'))
  return reads
}

test('each replica reads the history once for a run, and the runner does not read what it has written', async () => {
  assert.deepEqual(await readsOf({}, 0), [{ 'job#holdfast-history': 10 }, { 'job#holdfast-history': 10 }])
})

test('with onAlert, one more read shows that a run elsewhere has succeeded', async () => {
  const reads = await readsOf({ onAlert: assert.fail }, 2 * SECOND)
  assert.deepEqual(reads, [{ 'job#holdfast-history': 10 }, { 'job#holdfast-history': 20 }])
})

for (const cron of ['* * * * *', '*/2 * * * *', '*/3 * * * *', '0 2 * * *'])
  test(`a replica of "${cron}" restores a lost history within two minutes`, async () => {
    for (let lostAt = DUE + 2 * SECOND; lostAt < DUE + 6 * MINUTE; lostAt += 37 * SECOND) {
      const fleet = createFleet('2030-01-01T01:59:17Z')
      fleet.replica({ hasSteadyWall: false }).schedule({ cron })
      await fleet.until(lostAt)
      fleet.loseData()
      await fleet.until(lostAt + 2 * MINUTE + SECOND)
      assert.equal(+(await fleet.history()).runs.at(-1).slot, DUE)
    }
  })

test('restoring an earlier view gives what merging both stored values gives', () => {
  const { random } = createFleet('2030-01-01T00:00Z', { seed: 'restore' }).env
  const record = new HistoryRecord('job', [])
  const values = []
  for (let [step, slot] = [0, DUE]; step < 80; step++) {
    const wallMs = DUE + step * MINUTE
    const run = { attempt: 1, startedAt: 1 }
    const changes = [
      () => {
        slot += MINUTE
        record.putRun({ ...run, slot, outcome: 'running' }, wallMs)
      },
      () => record.putRun({ ...run, slot, outcome: random.below(2) ? 'failed' : 'succeeded', endedAt: wallMs }, wallMs),
      () =>
        record.register(
          { cron: '* * * * *', timeZone: 'UTC', since: 0, next: slot, due: slot, laterDue: slot },
          wallMs,
        ),
      () => record.countAttempt(DUE, step),
      () => record.setPlan({ everyMs: step }, wallMs),
      () => record.retainFor(step),
    ]
    changes[Math.max(random.below(changes.length + 2) - 2, 0)]()
    values.push(record.encode('default', wallMs))
  }
  assert.ok(record.floor > 0, 'no run has left the history')
  for (const seen of values)
    for (const stored of values) {
      const restored = new HistoryRecord('job', [stored])
      restored.restore(new HistoryRecord('job', [seen]), DUE)
      assert.equal(restored.encode('default', DUE), new HistoryRecord('job', [seen, stored]).encode('default', DUE))
    }
})

test('ends that the history refused for minutes follow its next write, before a deploy can lose them', async () => {
  const fleet = createFleet('2030-01-01T01:59:40Z')
  const runner = fleet.replica()
  runner.schedule({ cron: '* * * * *' })
  await fleet.until(DUE - SECOND)
  fleet.intercept = ({ method, name }) => {
    if (method === 'writeRecord' && name.endsWith('history')) throw new StoreError('permission denied', 'none')
  }
  await fleet.until(DUE + 3 * MINUTE - SECOND / 2)
  fleet.intercept = () => {}
  await fleet.until(DUE + 3 * MINUTE + 2 * SECOND)
  await fleet.env.runUntil(runner.leases.close())
  assert.deepEqual(await fleet.outcomes(), Array(4).fill('succeeded'))
})

test('a trigger that expires in an outage is reported although the store has lost it', async () => {
  for (let seed = 0; seed < 4; seed++) {
    const fleet = createFleet('2030-01-01T00:00Z', { seed: `expiry ${seed}` })
    const [replica, { leases }, alerts] = [fleet.replica(), fleet.replica(), []]
    replica.schedule({ cron: '0 3 * * *', catchUpMs: 30 * SECOND, onAlert: ({ outcome }) => alerts.push(outcome) })
    await fleet.env.advance(5 * SECOND)
    await fleet.env.runUntil(leases.pauseJob('job'))
    fleet.intercept = ({ method, name }) => {
      if (method === 'acquire' && name === 'job') fleet.store = 'down'
      if (fleet.store === 'down') throw new StoreError('connection refused', 'none')
    }
    void leases.triggerJob('job').catch(() => {})
    await fleet.env.advance(MINUTE + seed * 1_100)
    Object.assign(fleet, { intercept() {}, store: 'up' }).loseData()
    await fleet.env.advance(2 * MINUTE)
    assert.deepEqual([fleet.starts, alerts], [[], ['missed']])
  }
})
