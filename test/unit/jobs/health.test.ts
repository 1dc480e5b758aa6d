/** The cases behind the rules of `test/simulation/job-health.test.ts`, with their exact results. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { explain } from '../../../src/display/job-reasons.js'
import { StoreError } from '../../../src/index.js'
import { createFleet, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const at = (time: string, day = 1) => `2030-01-${String(day).padStart(2, '0')}T${time}Z`
const hang = () => new Promise(() => {})

function start(time: string) {
  const fleet = createFleet(at(time))
  const boot = (options, work = undefined, more = {}) => {
    const replica = fleet.replica({ hasSteadyWall: false, ...more })
    replica.schedule(options, work)
    return replica
  }
  const health = async () => {
    const { state, problem } = await fleet.history()
    return [state, problem]
  }
  return { fleet, boot, health, why: async () => explain(await fleet.history(), fleet.now()) }
}

test('work that dies before it yields is running and then failed, even if the history cannot be written', async () => {
  for (const canWrite of [true, false]) {
    const { fleet, health } = start('00:00')
    fleet.intercept = ({ method, name }) => {
      if (!canWrite && name !== 'job' && method !== 'peekRecord') throw new StoreError('permission denied', 'none')
    }
    const replica = fleet.replica()
    void replica.leases.once('job', { everyMs: HOUR, overdueAfterMs: 2 * HOUR }, () => replica.kill())
    await fleet.until(at('00:00:05'))
    assert.deepEqual(await health(), ['running', undefined])
    await fleet.until(at('00:01'))
    assert.deepEqual([await health(), await fleet.outcomes()], [['failed', 'failed'], ['unknown']])
    assert.equal((await fleet.history()).runs[0].label, canWrite ? replica.name : undefined)
  }
})

test('once() with retry leaves a trace, and a free slot, if its history is slow or cannot be written', async () => {
  const refuse = () => Promise.reject(new StoreError('permission denied', 'none'))
  for (const obstruct of [(replica) => replica.sleep(400), refuse])
    for (const slot of [{ everyMs: HOUR }, { slot: 'second' }]) {
      const { fleet, health } = start('00:00')
      const once = (options, work) => {
        const replica = fleet.replica({ ttlMs: 3 * SECOND })
        return replica.leases.once('job', { ...options, retry: true }, () => work(replica))
      }
      await fleet.env.runUntil(once({ slot: 'first' }, () => {}))
      await fleet.until(at('01:00'))
      fleet.intercept = ({ method, name, replica }) => name !== 'job' && method !== 'peekRecord' && obstruct(replica)
      void once(slot, (replica) => replica.kill())
      await fleet.until(at('01:00:02'))
      assert.deepEqual(await health(), ['running', undefined])
      await fleet.until(at('01:01'))
      assert.deepEqual(
        [await health(), await fleet.outcomes()],
        [
          ['failed', 'failed'],
          ['unknown', 'succeeded'],
        ],
      )
      assert.equal((await fleet.env.runUntil(once(slot, () => {}))).ran, true)
      await fleet.until(at('01:02'))
      assert.deepEqual(await health(), ['ok', undefined])
      assert.equal((await fleet.env.runUntil(once(slot, assert.fail))).reason, 'done')
    }
})

test('a trace that the store does not confirm is not sent again, and the work does not start', async () => {
  const { fleet } = start('00:00')
  let writes = 0
  fleet.intercept = ({ method, name }) => {
    if (name !== 'job' && method !== 'peekRecord') throw new StoreError('permission denied', 'none')
    return method === 'writeRecord' && ++writes === 1 ? 'lose-reply' : undefined
  }
  const once = (work) => fleet.env.runUntil(fleet.replica().leases.once('job', { slot: 'a', retry: true }, work))
  await assert.rejects(once(assert.fail), { code: 'ERR_LEASE_UNAVAILABLE' })
  assert.deepEqual([writes, (await once(() => {})).ran], [1, true])
})

test('the reason allows for work that has released its lease and goes on', async () => {
  const { fleet, boot, health, why } = start('00:50')
  boot({ cron: '@hourly' }, (lease, _run, self) => lease.release().then(() => self.sleep(2 * MINUTE)))
  await fleet.until(at('01:01'))
  assert.match(await why(), /released the lease and is still running/)
  await fleet.until(at('01:03'))
  assert.deepEqual(await health(), ['ok', undefined])
  assert.deepEqual(fleet.warnings, [])
})

test('an end that the store could not take at once is written soon, and hides no later failure', async () => {
  const rare = (replica) => {
    for (let n = 0; n < 100; n++) replica.schedule({ cron: '@daily' }, undefined, `other ${n}`)
    replica.schedule({ cron: '1 0 * * *' })
  }
  const named = (replica) => replica.sleep(MINUTE).then(() => replica.leases.once('job', { slot: 'a' }, () => {}))
  for (const [launch, failsLater] of [[rare], [named], [named, true]]) {
    const { fleet, health } = start('00:00:00.500')
    const replica = fleet.replica({ hasSteadyWall: false })
    void launch(replica)
    await fleet.until(at('00:00:55'))
    fleet.intercept = async (call) => {
      if (call.replica !== replica || !call.name.endsWith('history') || call.method !== 'acquire') return
      await replica.sleep(SECOND)
      throw new StoreError('overloaded', 'none')
    }
    await fleet.until(at('00:01:40'))
    assert.deepEqual(await health(), ['failed', 'failed'])
    const fail = () => Promise.reject(new Error())
    if (failsLater) await assert.rejects(fleet.env.runUntil(fleet.replica().leases.once('job', { slot: 'b' }, fail)))
    fleet.intercept = () => {}
    await fleet.until(at('00:03'))
    assert.deepEqual(await health(), failsLater ? ['failed', 'failed'] : ['ok', undefined])
  }
})

test('a job that hangs at every run is reported each time, keeps its schedule, and never looks healthy', async () => {
  const { fleet, boot, health, why } = start('00:00:30')
  const errors = []
  boot({ cron: '*/5 * * * *', maxHoldMs: 4 * MINUTE, onError: ({ reason }) => errors.push(reason) }, hang)
  await fleet.until(at('00:09:05'))
  assert.deepEqual([errors, await fleet.outcomes()], [['max-hold'], ['lost']])
  while (fleet.now() < Date.parse(at('01:01'))) {
    await fleet.env.advance(20 * SECOND)
    assert.equal((await health())[1], 'failed')
  }
  assert.deepEqual([fleet.starts.length, errors.length, await health()], [12, 11, ['running', 'failed']])
  assert.match(await why(), /^the previous run, on replica 1, lost its lease.*another run is in progress$/)
})

test('a run that is interrupted after 70 minutes is retried, unless that was over catchUpMs ago', async () => {
  for (const [interrupt, idle, downMs, attempts] of [
    [(replica) => replica.leases.close({ drainMs: 25_000 }).catch(() => {}), true, 0, [1, 2]],
    [(replica) => replica.kill(), true, 0, [1, 2]],
    [(replica) => replica.kill(), false, 20 * MINUTE, [1, 2]],
    [(replica) => replica.kill(), false, 61 * MINUTE, [1]],
  ]) {
    const { fleet, boot } = start('01:59')
    const work = (_lease, { attempt }, self) => attempt === 1 && self.sleep(2 * HOUR)
    const open = () => boot({ cron: '0 2 * * *', retries: 3, onError() {} }, work, { ttlMs: MINUTE })
    const first = open()
    await fleet.until(at('03:05'))
    if (idle) open()
    await fleet.until(at('03:10'))
    void interrupt(first)
    await fleet.env.advance(downMs)
    if (!idle) open()
    await fleet.until(at('05:00'))
    assert.deepEqual(
      fleet.starts.map(({ attempt }) => attempt),
      attempts,
    )
  }
})

test('after a loss of data, a replica restores the schedule and the last failure within two minutes', async () => {
  const { fleet, boot, health } = start('00:50')
  const replica = boot({ cron: '0 1 * * *', onError() {} }, () => Promise.reject(new Error()))
  await fleet.until(at('02:30'))
  fleet.loseData()
  await fleet.until(at('02:32:05'))
  assert.deepEqual(await health(), ['failed', 'failed'])
  void replica.kill()
  await fleet.until(at('01:01', 2))
  boot({ cron: '0 1 * * *' })
  await fleet.until(at('01:02', 2))
  assert.deepEqual(await fleet.outcomes(), ['succeeded', 'failed'])
  assert.deepEqual(fleet.warnings, [])
})

test('a deploy that changes the expression runs a shared time, and records any other as missed', async () => {
  for (const [changed, outcome] of [
    [{ cron: '0 0 * * *' }, 'succeeded'],
    [{ cron: '@daily', timeZone: 'Etc/UTC' }, 'succeeded'],
    [{ cron: '0 6 * * *' }, 'missed'],
  ]) {
    const { fleet, boot } = start('23:50')
    const old = boot({ cron: '@daily' })
    await fleet.until(at('23:59'))
    void old.kill()
    await fleet.until(at('00:01', 2))
    boot(changed)
    await fleet.until(at('01:05', 2))
    const { runs } = await fleet.history()
    assert.deepEqual(
      runs.map((run) => [run.slot, run.outcome]),
      [[new Date(at('00:00', 2)), outcome]],
    )
  }
})

test('a new expression does not erase the alarm of a job that was down', async () => {
  const { fleet, boot, health } = start('23:50')
  const old = boot({ cron: '@daily' })
  await fleet.until(at('23:59'))
  void old.kill()
  await fleet.until(at('12:00', 5))
  boot({ cron: '0 13 * * *' })
  await fleet.until(at('12:59', 5))
  assert.deepEqual([await health(), (await fleet.history()).runs[0].count], [['overdue', 'overdue'], 4])
  await fleet.until(at('13:01', 5))
  assert.deepEqual(await health(), ['ok', undefined])
})

test('a withdrawn canary causes no alarm, and hides none', async () => {
  for (const cron of ['* * * * *', '0 * * * *', '0 2 1 * *'])
    for (const survives of [true, false]) {
      const { fleet, boot, health } = start('21:05')
      const daily = boot({ cron: '@daily' })
      await fleet.until(at('21:10'))
      const canary = boot({ cron })
      await fleet.until(at('21:20:30'))
      void canary.kill()
      if (!survives) void daily.kill()
      while (fleet.now() < Date.parse(at('01:05', 2))) {
        await fleet.env.advance(MINUTE)
        if (survives) assert.equal((await health())[1], undefined)
      }
      assert.equal((await health())[0], survives ? 'ok' : 'overdue')
    }
})

test('two schedules that last fail the check until one is withdrawn', async () => {
  const { fleet, boot, health, why } = start('01:00')
  const [, other] = [boot({ cron: '@daily' }), boot({ cron: '@monthly' })]
  await fleet.until(at('01:55'))
  assert.deepEqual(await health(), ['new', undefined])
  await fleet.until(at('02:15'))
  assert.match(await why(), /two schedules for more than an hour, "@\w+" \(UTC\) and "@\w+"/)
  void other.kill()
  await fleet.until(at('02:41'))
  assert.deepEqual(await health(), ['new', undefined])
})

test('a miss behind a held key names the holder, also after the release', async () => {
  const { fleet, boot, why } = start('00:00:30')
  boot({ cron: '*/5 * * * *' })
  const lease = await fleet.env.runUntil(fleet.replica({ label: 'maintenance' }).leases.acquire('job'))
  for (let minute = 10; minute < 22; minute++) {
    await fleet.until(at(`00:${minute}:01`))
    assert.match(await why(), /held by maintenance/)
    assert.doesNotMatch(await why(), /none is running/)
  }
  await fleet.env.runUntil(lease.release())
  await fleet.until(at('00:22'))
  assert.equal((await fleet.history()).runs[1].holder, 'maintenance')
})

test('times that a wrong clock has blocked are missed, and clearing the future slots resumes the job', async () => {
  const { fleet, boot, health, why } = start('00:00:30')
  const ahead = boot({ cron: '* * * * *' }, undefined, { skewMs: 12 * HOUR })
  await fleet.until(at('01:10:30'))
  assert.equal((await health())[1], 'clock')
  void ahead.kill()
  const { leases } = boot({ cron: '* * * * *' })
  await fleet.until(at('01:15:30'))
  assert.match(await why(), /a clock that was ahead/)
  assert.ok(fleet.events.some(({ outcome }) => outcome === 'missed'))
  assert.equal(await fleet.env.runUntil(leases.clearHistory('job', { futureSlots: true })), true)
  await fleet.until(at('01:17:30'))
  assert.deepEqual(
    [fleet.started().slice(-2), await health()],
    [
      ['2030-01-01T01:16', '2030-01-01T01:17'],
      ['ok', undefined],
    ],
  )
  const again = await fleet.env.runUntil(leases.once('job', { slot: new Date(at('01:00')) }, assert.fail))
  assert.equal(again.reason, 'done')
})

test('200 idle schedules send less than one request a second, and each stays confirmed', async (t) => {
  const fleet = createFleet(at('01:00'))
  const replica = fleet.replica({ hasSteadyWall: false })
  const keys = Array.from({ length: 200 }, (_, n) => `job ${n}`)
  for (const key of keys) replica.schedule({ cron: '@daily' }, undefined, key)
  await fleet.env.advance(MINUTE)
  const counts = []
  fleet.intercept = () => void counts.push(counts.pop() + 1)
  for (let minute = 0; minute < 140; minute++) {
    counts.push(0)
    await fleet.env.advance(MINUTE)
  }
  t.diagnostic(`requests a minute: at most ${Math.max(...counts)}, ${counts.reduce((a, b) => a + b) / 140} on average`)
  assert.ok(Math.max(...counts) <= 60, String(counts))
  for (const key of keys) assert.ok(fleet.now() - (await fleet.history(key)).confirmedAt < 130 * MINUTE, key)
  assert.deepEqual(fleet.warnings, [])
})
