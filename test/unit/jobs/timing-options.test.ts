import assert from 'node:assert/strict'
import { test } from 'node:test'
import { JOBS } from '../../../src/jobs/shared.js'
import { IDLE_MS } from '../../../src/stores/shared/responsiveness.js'
import { createFleet, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const at = (time: string, day = 1) => `2030-01-0${day}T${time}Z`
const NIGHTLY = { cron: '30 2 * * *', onError() {} }
const SILENT = { ...NIGHTLY, idlePollMs: Number.POSITIVE_INFINITY }

function start(time: string) {
  const fleet = createFleet(at(time))
  const operator = fleet.replica().leases
  return {
    fleet,
    trigger: () => fleet.env.runUntil(operator.triggerJob('job')),
    boot(options, work = undefined) {
      const replica = fleet.replica({ hasSteadyWall: false })
      replica.schedule(options, work)
      return replica
    },
    /** Returns the times of the calls in a period. */
    async calls(from: string, to: string) {
      const times = []
      await fleet.until(from)
      fleet.intercept = () => void times.push(fleet.now())
      await fleet.until(to)
      return [...times]
    },
  }
}

test('jitter spreads jobs over the replicas, within half of the window', async () => {
  for (const [options, limitMs] of [
    [{ jitterMs: 20 * SECOND }, 20 * SECOND],
    [{ jitterMs: HOUR, catchUpMs: MINUTE }, 30 * SECOND],
  ]) {
    const { fleet } = start('02:29:50')
    const replicas = [200, 0, 0].map((skewMs) => fleet.replica({ skewMs }))
    for (const replica of replicas)
      for (let n = 0; n < 45; n++) replica.schedule({ ...NIGHTLY, ...options }, undefined, `job ${n}`)
    await fleet.until(at('02:32'))
    const latestMs = Math.max(...fleet.starts.map((run) => run.at - Date.parse(at('02:30'))))
    assert.deepEqual([fleet.starts.length, fleet.warnings], [45, []])
    assert.ok(latestMs > limitMs / 3 && latestMs < limitMs + SECOND, `${latestMs} ms`)
    for (const { name } of replicas) assert.ok(fleet.starts.filter(({ replica }) => replica === name).length > 5, name)
  }
})

test('jitter delays neither a trigger nor a retry', async () => {
  const { fleet, boot, trigger } = start('02:29')
  boot({ ...NIGHTLY, jitterMs: HOUR, retries: 1 }, () => assert.fail())
  await fleet.until(at('02:30'))
  await trigger()
  await fleet.until(at('03:01'))
  const [triggered, first, retry] = fleet.starts
  assert.ok(triggered.at - triggered.plannedAt < 6 * SECOND && retry.at - first.at < 3 * SECOND)
  assert.deepEqual(fleet.warnings, [])
})

test('the default poll comes before a connection needs a check', async () => {
  const { boot, calls } = start('12:00')
  boot(NIGHTLY)
  const times = await calls(at('12:00:10'), at('12:01'))
  assert.equal(times.length, 10)
  assert.ok(times.slice(1).every((time, n) => time - times[n] < IDLE_MS))
})

for (const [ending, retries, outcomes] of [
  ['succeeds', 0, ['succeeded']],
  ['throws', 0, ['failed']],
  ['dies', 0, ['unknown']],
  ['dies', 1, ['succeeded', 'unknown']],
])
  test(`with idlePollMs: Infinity and ${retries} retries, nothing is sent around a run that ${ending}`, async () => {
    const { fleet, boot, calls } = start('00:00')
    const alerts = []
    const work = async (_lease, { attempt }, self) => {
      await self.sleep(90 * SECOND)
      if (attempt === 1 && ending !== 'succeeds') await (ending === 'dies' ? self.kill() : assert.fail())
    }
    for (const _ of [1, 2]) boot({ ...SILENT, retries, onAlert: ({ outcome }) => alerts.push(outcome) }, work)
    assert.deepEqual(await calls(at('00:01'), at('02:29:59')), [])
    assert.deepEqual(await calls(at('02:36'), at('02:29:59', 2)), [])
    assert.deepEqual([await fleet.outcomes(), alerts], [outcomes, outcomes[0] === 'succeeded' ? [] : outcomes])
    await fleet.until(at('02:30:01', 2))
    assert.equal(fleet.started().at(-1), '2030-01-02T02:30')
  })

test('every silent replica learns of a failure, and their death makes the job overdue', async () => {
  const { fleet, boot } = start('02:00')
  const replicas = [1, 2].map(() => boot(SILENT, (_lease, _run, self) => self.sleep(5 * MINUTE).then(assert.fail)))
  await fleet.until(at('02:37'))
  for (const replica of replicas) {
    assert.equal(replica.leases[JOBS].health()[0].hasFailed, true)
    void replica.kill()
  }
  await fleet.until(at('03:31', 2))
  const { problem, wakesAt } = await fleet.history()
  assert.deepEqual([problem, wakesAt], ['overdue', undefined])
})

test('a trigger is refused if it would expire before a replica wakes', async () => {
  const { fleet, boot, trigger } = start('00:00')
  boot(SILENT)
  await fleet.until(at('01:00'))
  await assert.rejects(trigger(), { code: 'ERR_LEASE_NO_JOB', message: /until 2030-01-01T02:30/ })
  const { wakesAt, triggers } = await fleet.history()
  assert.deepEqual([wakesAt, triggers], [new Date(at('02:30')), undefined])
  await fleet.until(at('02:00'))
  await trigger()
  await fleet.until(at('02:31'))
  assert.deepEqual(await fleet.outcomes(), ['succeeded', 'succeeded'])
  assert.deepEqual(fleet.warnings, [])
})

test('a silent schedule reports a trigger that expires behind its run', async () => {
  const { fleet, boot, trigger } = start('01:00')
  const alerts = []
  const onAlert = ({ outcome, triggered }) => alerts.push([outcome, triggered])
  boot({ ...SILENT, onAlert }, (_lease, _run, self) => self.sleep(10 * MINUTE))
  await fleet.until(at('01:33'))
  await trigger()
  await fleet.until(at('02:35'))
  assert.deepEqual(alerts, [['missed', true]])
  assert.deepEqual(fleet.warnings, [])
})

test('a replica that polls makes the job accept triggers again', async () => {
  const { fleet, boot, trigger } = start('12:00')
  boot(NIGHTLY)
  await fleet.until(at('12:01'))
  boot(SILENT)
  await fleet.until(at('12:01:10'))
  await assert.rejects(trigger())
  await fleet.until(at('12:03'))
  await trigger()
  await fleet.until(at('12:04'))
  assert.deepEqual(await fleet.outcomes(), ['succeeded'])
  assert.deepEqual(fleet.warnings, [])
})

test('replicas with a long interval wake together, and repeat a poll that fails', async () => {
  const { fleet, boot, calls, trigger } = start('12:00')
  for (const time of ['12:03', '12:11'])
    await fleet.until(at(time)).then(() => boot({ ...NIGHTLY, idlePollMs: HOUR / 2 }))
  const times = await calls(at('12:12'), at('15:10'))
  assert.ok(times.length > 0 && times.every((time) => time % (HOUR / 2) < 5 * SECOND))
  assert.deepEqual((await fleet.history()).wakesAt, new Date(at('15:30')))
  await trigger()
  fleet.store = 'down'
  await fleet.until(at('15:30:08'))
  fleet.store = 'up'
  await fleet.until(at('15:30:15'))
  assert.deepEqual(await fleet.outcomes(), ['succeeded'])
})

test('a silent schedule that was replaced neither raises an alarm nor hides one', async () => {
  const { fleet, boot } = start('01:00')
  const old = boot({ ...SILENT, cron: '0 12 * * *' })
  await fleet.until(at('02:00'))
  void old.kill()
  boot(SILENT)
  await fleet.until(at('20:00'))
  assert.equal((await fleet.history()).problem, undefined)
  const hourly = boot({ cron: '@hourly' })
  await fleet.until(at('20:10'))
  void hourly.kill()
  await fleet.until(at('22:01'))
  assert.equal((await fleet.history()).problem, 'overdue')
  assert.deepEqual(fleet.warnings, [])
})

test('bad values throw at once', () => {
  const { boot } = start('00:00')
  for (const jitterMs of [-1, 0.5, '1s', Number.POSITIVE_INFINITY])
    assert.throws(() => boot({ ...NIGHTLY, jitterMs }), /jitterMs must be/)
  for (const idlePollMs of [0, 999, null, Number.NaN])
    assert.throws(() => boot({ ...NIGHTLY, idlePollMs }), /idlePollMs must be.*or Infinity/)
})
