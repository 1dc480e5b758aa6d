/** `holdfast_job_last_run_failed` around retries, stops and deploys, in virtual time at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { StoreError } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { createFleet, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'
import { gaugeOf, gaugesOf } from '../../support/simulation/job-gauge.js'

const TIME = Date.parse('2030-01-01T02:30Z')

const fail = () => assert.fail('the job failed')
const untilStopped = (lease) => once(lease.signal, 'abort')

/** The first replica's clock is ahead, so it makes the first attempt. `values` has each change of a replica's gauge. */
async function setUp(options, work, count = 2) {
  const fleet = createFleet('2030-01-01T02:29Z')
  const replicas = []
  const boot = (own = {}) => {
    const replica = fleet.replica({ hasSteadyWall: false, ttlMs: 30 * SECOND, skewMs: replicas.length ? 0 : SECOND })
    const job = replica.schedule({ cron: '30 * * * *', onError() {}, ...options, ...own }, work)
    const values = []
    // The first scrapes come between the replica's first requests.
    const scrape = (pauseMs: number) => {
      const value = gaugeOf(replica)
      if (value !== values.at(-1)) values.push(value)
      replica.clock.timer(pauseMs, () => scrape(Math.min(pauseMs + 5, SECOND)))
    }
    scrape(5)
    replicas.push(Object.assign(replica, { job, values }))
    return replicas.at(-1)
  }
  while (replicas.length < count) boot()
  const { leases } = fleet.replica()
  const operate = async (method: string, ...args) => {
    await fleet.env.runUntil(leases[method]('job', ...args))
    await fleet.env.advance(10 * SECOND)
  }
  await fleet.env.advance(SECOND)
  return { fleet, boot, replicas, operate, seen: () => replicas.map(({ values }) => values.join(' ').trim()) }
}

const FAILURES = {
  throws: fail,
  'is interrupted by a deploy': (replica) => replica.leases.close(),
  dies: (replica) => replica.kill(),
}

// An interrupted run leaves its lease to expire, and its window does not wait for that.
for (const [name, end] of Object.entries(FAILURES))
  for (const catchUpMs of [(name.includes('deploy') ? 40 : 10) * SECOND, HOUR])
    test(`the gauge stays 0 if an attempt ${name} and its retry succeeds, in a window of ${catchUpMs} ms`, async () => {
      const work = (_lease, { attempt }, replica) => replica.sleep(MINUTE).then(() => attempt === 1 && end(replica))
      const { fleet, boot, seen } = await setUp({ retries: 1, catchUpMs, onAlert() {} }, work)
      await fleet.until(TIME + 100 * SECOND)
      boot()
      assert.equal((await fleet.history()).problem, name.includes('deploy') ? undefined : 'failed')
      await fleet.until(TIME + 5 * MINUTE)
      assert.deepEqual([fleet.starts.length, (await fleet.outcomes())[0], seen()], [2, 'succeeded', ['0', '0', '0']])
    })

test('with more attempts than the history holds, it rises after the last and stays until a success', async () => {
  const work = (_lease, { plannedAt, attempt }) => (+plannedAt === TIME || attempt <= 20) && fail()
  const { fleet, boot, seen } = await setUp({ retries: 20 }, work)
  const untilStart = async (count: number) => {
    while (fleet.starts.length < count) await fleet.env.advance(5 * SECOND)
  }
  await untilStart(15)
  boot()
  await untilStart(20)
  assert.deepEqual(seen(), ['0', '0', ''], 'a new replica cannot see what preceded the attempts')
  await untilStart(21 + 15)
  boot()
  await untilStart(21 + 20)
  assert.deepEqual(seen(), ['0 1', '0 1', '1', '1'])
  await fleet.env.advance(3 * MINUTE)
  assert.deepEqual(seen(), ['0 1 0', '0 1 0', '1 0', '1 0'])
})

test('a failed trigger still counts when retries have pushed it out of the history', async () => {
  const { fleet, boot, operate, seen } = await setUp({ retries: 20 }, fail, 1)
  await operate('triggerJob')
  await fleet.until(TIME + 10 * MINUTE)
  boot()
  await fleet.env.advance(MINUTE)
  const { runs, retry } = await fleet.history()
  assert.deepEqual([runs.some(({ trigger }) => trigger), !!retry, seen()], [false, true, ['0 1', '']])
})

const CANCELLATIONS = {
  'it is stopped': ({ operate }) => operate('stopJob'),
  'a pause has cancelled it': ({ operate }) => operate('pauseJob').then(() => operate('resumeJob')),
  'its window closes': ({ fleet }) => fleet.until(TIME + 3 * MINUTE + 5 * SECOND),
  'a deploy has removed the retries': ({ fleet, boot }) => boot({ retries: 0 }) && fleet.env.advance(10 * SECOND),
}

for (const [name, cancel] of Object.entries(CANCELLATIONS))
  test(`a retry that waits for the key no longer defers the gauge once ${name}`, async () => {
    const setup = await setUp({ retries: 2, catchUpMs: 3 * MINUTE }, fail, 1)
    const { fleet, boot, replicas, seen } = setup
    await fleet.until(TIME)
    await fleet.env.runUntil(fleet.replica().leases.acquire('job'))
    await fleet.until(TIME + MINUTE)
    assert.deepEqual(seen(), ['0'])
    await cancel(setup)
    assert.deepEqual([fleet.starts.length, replicas[0].values], [1, [0, 1]])
    const next = boot(name.includes('deploy') ? { retries: 0 } : {})
    await fleet.env.advance(10 * SECOND)
    assert.deepEqual(next.values, [1])
  })

test('a rerun lowers the gauge only when it has succeeded', async () => {
  const work = (_lease, { triggered }, { sleep }) => (triggered ? sleep(MINUTE) : fail())
  const { fleet, boot, operate, seen } = await setUp({ retries: 1 }, work)
  await fleet.until(TIME + MINUTE)
  await operate('triggerJob', { plannedAt: new Date(TIME) })
  boot()
  await fleet.env.advance(30 * SECOND)
  assert.deepEqual(seen(), ['0 1', '0 1', '1'])
  await fleet.env.advance(2 * MINUTE)
  assert.deepEqual(seen(), ['0 1 0', '0 1 0', '1 0'])
})

test('a pause hides a failure, also from a new replica, and clearing the history ends it', async () => {
  const { fleet, boot, operate, seen } = await setUp({}, fail, 1)
  await fleet.until(TIME + MINUTE)
  await operate('pauseJob')
  boot()
  await fleet.env.advance(10 * SECOND)
  await operate('resumeJob')
  await operate('clearHistory')
  await fleet.env.advance(3 * MINUTE)
  assert.deepEqual(
    seen().map((values) => values.replace('  ', ' ')),
    ['0 1 0 1 0', '0 1 0'],
  )
})

test('a failure of once() counts at once, and during the next attempt', async () => {
  const fleet = createFleet('2030-01-01T02:29Z')
  const [first, second] = [fleet.replica(), fleet.replica()]
  const options = { slot: new Date(TIME - HOUR), retry: true, overdueAfterMs: HOUR }
  const values = []
  const note = (replica) => values.push(gaugeOf(replica))
  await assert.rejects(fleet.env.runUntil(first.leases.once('job', options, () => note(first) && fail())))
  note(first)
  await fleet.env.runUntil(second.leases.once('job', options, () => note(second)))
  note(second)
  assert.deepEqual(values, [0, 1, 1, 0])
})

test('once() does not take a crashed run for alive because another caller has the key', async () => {
  const fleet = createFleet('2030-01-01T02:29Z')
  const [crashed, ...callers] = [fleet.replica(), fleet.replica(), fleet.replica()]
  const options = { everyMs: HOUR, overdueAfterMs: HOUR }
  void crashed.leases.once('job', options, crashed.kill)
  await fleet.env.advance(MINUTE)
  const call = async (replica) => [(await replica.leases.once('job', options, fail)).reason, gaugeOf(replica)]
  const results = await fleet.env.runUntil(Promise.all(callers.map(call)))
  assert.deepEqual(Object.fromEntries(results), { done: 1, held: undefined })
})

/** Kills the next replica that writes a start to the history, so that only the slot record shows its run. */
function crashBeforeEntry(fleet): void {
  fleet.intercept = ({ method, args, replica }) => {
    if (method !== 'writeRecord' || !args[1].value.includes('"running"')) return
    fleet.intercept = () => {}
    return replica.kill()
  }
}

for (const onAlert of [() => {}, undefined])
  test(`${onAlert ? 'with' : 'without'} onAlert, a trigger that dies before its entry raises the gauge`, async () => {
    const { fleet, boot, replicas, operate } = await setUp({ onAlert, catchUpMs: 5 * MINUTE }, () => {})
    const living = () => replicas.filter(({ isAlive }) => isAlive).map((replica) => gaugeOf(replica))
    await fleet.until(TIME + MINUTE)
    crashBeforeEntry(fleet)
    await operate('triggerJob')
    assert.deepEqual(living(), [0], 'the run still holds the key')
    await fleet.until(TIME + 30 * MINUTE)
    assert.deepEqual([await fleet.outcomes(), living()], [['unknown', 'succeeded'], [1]])
    const next = boot()
    await fleet.env.advance(10 * SECOND)
    assert.deepEqual(living(), [1, 1])
    await fleet.until(TIME + HOUR + 3 * MINUTE)
    const last = boot()
    await fleet.env.advance(MINUTE)
    assert.deepEqual([living(), next.values, last.values], [[0, 0, 0], [1, 0], [0]])
  })

const IDLE_POLLS = [undefined, HOUR, Number.POSITIVE_INFINITY]

const STARTS = {
  trigger: ({ operate }) => operate('triggerJob'),
  'planned run': ({ fleet }) => fleet.until(TIME + HOUR + 10 * SECOND),
}

for (const [name, start] of Object.entries(STARTS))
  for (const idlePollMs of IDLE_POLLS)
    test(`idlePollMs ${idlePollMs}: a new replica never reports 0 if a ${name} died before its entry`, async () => {
      // The catch-up window is still open after two minutes, and a further time is missed after 65.
      for (const minutes of [2, 30, 65])
        for (const onAlert of [() => {}, undefined]) {
          const setup = await setUp({ catchUpMs: 3 * MINUTE }, () => {}, 1)
          const { fleet, boot } = setup
          await fleet.until(TIME + MINUTE)
          crashBeforeEntry(fleet)
          await start(setup)
          await fleet.env.advance(minutes * MINUTE)
          const next = boot({ idlePollMs, onAlert })
          await fleet.env.advance(15 * SECOND)
          assert.deepEqual(next.values, [1], `after ${minutes} minutes`)
        }
    })

test('a changed expression does not hide such a crash, and leaves a healthy job its 0', async () => {
  for (const hasCrashed of [true, false]) {
    const { fleet, boot, replicas } = await setUp({ catchUpMs: 3 * MINUTE }, () => {}, 1)
    await fleet.until(TIME + MINUTE)
    if (hasCrashed) crashBeforeEntry(fleet)
    await fleet.until(TIME + HOUR + MINUTE)
    void replicas[0].kill()
    const next = boot({ cron: '@daily' })
    await fleet.until(TIME + 2 * HOUR + MINUTE)
    const last = boot({ cron: '@daily' })
    await fleet.env.advance(10 * SECOND)
    assert.deepEqual([next.values, last.values], [[+hasCrashed], [+hasCrashed]])
  }
})

test('an older expression that this version cannot parse does not withhold the gauge', async () => {
  const { fleet, boot, replicas } = await setUp({ catchUpMs: 3 * MINUTE }, () => {}, 1)
  fleet.intercept = ({ method, args }) => {
    if (method === 'writeRecord') args[1].value = args[1].value.replaceAll('30 * * * *', '@unknown')
  }
  await fleet.until(TIME + 10 * SECOND)
  void replicas[0].kill()
  await fleet.until(TIME + HOUR + MINUTE)
  const next = boot({ cron: '@daily' })
  await fleet.env.advance(MINUTE)
  assert.deepEqual(next.values, [0])
  await fleet.until(TIME + 3 * HOUR)
  assert.deepEqual(next.values, [0])
})

test('a new replica keeps its 0 when a long run ends and the next time is still due', async () => {
  const work = (_lease, { plannedAt }, { sleep }) => +plannedAt === TIME && sleep(HOUR + 2 * MINUTE)
  const { fleet, boot, replicas } = await setUp({}, work, 1)
  await fleet.until(TIME + HOUR + MINUTE)
  void replicas[0].job.stop()
  const next = boot({ jitterMs: 50 * MINUTE })
  await fleet.env.advance(5 * MINUTE)
  assert.deepEqual([fleet.starts.length, (await fleet.outcomes())[0], next.values], [1, 'succeeded', [0]])
})

test('triggers that have succeeded do not delay the gauges of a new replica with many jobs', async () => {
  const fleet = createFleet('2030-01-01T02:29Z')
  const keys = Array.from({ length: 300 }, (_, index) => `job-${index}`)
  const boot = () => {
    const replica = fleet.replica({ hasSteadyWall: false })
    for (const key of keys) replica.schedule({ cron: '@daily' }, () => {}, key)
    return replica
  }
  const first = boot()
  await fleet.env.advance(5 * SECOND)
  await fleet.env.runUntil(Promise.all(keys.map((key) => first.leases.triggerJob(key))))
  await fleet.env.advance(MINUTE)
  void first.kill()
  const next = boot()
  assert.equal(gaugesOf(next).size, 0)
  await fleet.env.advance(2 * SECOND)
  const values = gaugesOf(next)
  assert.deepEqual([fleet.starts.length, values.size, new Set(values.values())], [300, 300, new Set([0])])
})

test('a new replica reports 0 soon after it has caught up on a time, or has recorded it as missed', async () => {
  for (const minutes of [2, 30]) {
    const { fleet, boot, replicas } = await setUp({ catchUpMs: 3 * MINUTE }, () => {}, 1)
    await fleet.until(TIME + MINUTE)
    void replicas[0].kill()
    await fleet.until(TIME + HOUR + minutes * MINUTE)
    const next = boot()
    await fleet.env.advance(2 * SECOND)
    assert.deepEqual([next.values, (await fleet.outcomes())[0]], [[0], minutes === 2 ? 'succeeded' : 'missed'])
  }
})

for (const idlePollMs of IDLE_POLLS)
  test(`idlePollMs ${idlePollMs}: a healthy job soon has a value, also if its schedule is declared late`, async () => {
    const { fleet, boot, operate } = await setUp({}, () => {}, 1)
    await operate('triggerJob')
    await fleet.until(TIME + MINUTE)
    const next = boot({ idlePollMs })
    await fleet.env.advance(5 * SECOND)
    schedule(next.leases, 'late', { cron: '15 * * * *', idlePollMs }, () => {})
    await fleet.env.advance(6 * SECOND)
    assert.deepEqual([next.values, gaugeOf(next, 'late')], [[0], 0])
  })

for (const retry of [undefined, false])
  test(`with retry: ${retry}, a run of once() that dies before its entry counts until a success`, async () => {
    const fleet = createFleet('2030-01-01T02:29Z')
    const [crashed, caller] = [fleet.replica(), fleet.replica()]
    const call = (replica, slot) => replica.leases.once('job', { slot, retry, overdueAfterMs: HOUR }, () => {})
    const gaugeAfter = (slot) =>
      fleet.env
        .runUntil(call(caller, slot).catch(({ code }) => assert.equal(code, 'ERR_LEASE_SLOT_FAILED')))
        .then(() => gaugeOf(caller))
    assert.equal(await gaugeAfter('first'), 0)
    await fleet.env.advance(MINUTE)
    crashBeforeEntry(fleet)
    void call(crashed, 'second')
    await fleet.env.advance(MINUTE)
    assert.deepEqual([await gaugeAfter('second'), await gaugeAfter('third'), await gaugeAfter('second')], [1, 0, 0])
  })

test('stopping a trigger raises the gauge only if it was for a planned time, and never lowers it', async () => {
  const { fleet, boot, operate, seen } = await setUp({ cron: '@monthly' }, untilStopped)
  const triggerAndStop = async (plannedAt?: Date) => {
    await operate('triggerJob', { plannedAt })
    await operate('stopJob')
    boot()
    await fleet.env.advance(2 * MINUTE)
    return seen()
  }
  assert.deepEqual(await triggerAndStop(), ['0', '0', '0'])
  assert.equal((await fleet.history()).problem, 'failed')
  assert.deepEqual(await triggerAndStop(new Date('2029-12-01')), ['0 1', '0 1', '0 1', '1'])
  assert.deepEqual(await triggerAndStop(), ['0 1', '0 1', '0 1', '1', '1'])
})

test('a stopped trigger for a date beyond any calendar disturbs neither the gauge nor the schedule', async () => {
  const { fleet, operate, seen } = await setUp({}, (lease, { triggered }) => triggered && untilStopped(lease), 1)
  for (const time of [8.64e15, -8.64e15]) {
    await operate('triggerJob', { plannedAt: new Date(time) })
    await operate('stopJob')
  }
  await fleet.until(TIME + MINUTE)
  assert.deepEqual([await fleet.outcomes(), fleet.warnings, seen()], [['succeeded', 'failed', 'failed'], [], ['0']])
})

test('after a crash, the gauge waits for a retry that the survivor allows beyond the stored window', async () => {
  // One of these lets a look find the run dead in the pause before its retry.
  for (let seconds = 1; seconds <= 8; seconds++) {
    const work = (_lease, { attempt }, { sleep, kill }) => (attempt === 1 ? kill() : sleep(10 * SECOND))
    const options = { retries: 1, catchUpMs: 10 * SECOND, ttlMs: (20 + seconds) * SECOND, onAlert() {} }
    const { fleet, seen } = await setUp(options, work)
    await fleet.until(TIME + MINUTE)
    assert.deepEqual([await fleet.outcomes(), seen()[1]], [['succeeded', 'unknown'], '0'])
  }
})

for (const onAlert of [undefined, () => {}])
  test(`${onAlert ? 'with' : 'without'} onAlert, a new replica has no value until it has looked at a run`, async () => {
    const { fleet, boot, replicas, seen } = await setUp({ onAlert }, untilStopped, 1)
    await fleet.until(TIME + MINUTE)
    boot()
    await fleet.env.advance(10 * SECOND)
    assert.deepEqual(seen(), ['0', '0'])
    void replicas[0].kill()
    await fleet.env.advance(2 * MINUTE)
    boot()
    await fleet.env.advance(10 * SECOND)
    assert.deepEqual(seen(), ['0', '0 1', '1'])
  })

test('the gauge stays when a schedule replaces one that is still stopping', async () => {
  const { fleet, replicas, seen } = await setUp({}, fail, 1)
  await fleet.until(TIME + MINUTE)
  void replicas[0].job.stop()
  replicas[0].schedule({ cron: '45 * * * *' })
  await fleet.env.advance(MINUTE)
  assert.deepEqual([seen(), gaugeOf(replicas[0])], [['0 1'], 1])
})

test('the gauge stays until the last schedule of a key has stopped', async () => {
  const { fleet, replicas } = await setUp({}, fail, 1)
  await fleet.until(TIME + MINUTE)
  await fleet.env.runUntil(replicas[0].schedule({ cron: '30 * * * *' }, fail).stop())
  assert.equal(gaugeOf(replicas[0]), 1)
  await fleet.env.runUntil(replicas[0].job.stop())
  assert.equal(gaugeOf(replicas[0]), undefined)
})

test('a long jitter does not hide a crash before the entry, even if its lease has yet to expire', async () => {
  for (const downMs of [SECOND, MINUTE]) {
    const { fleet, boot } = await setUp({}, () => {}, 1)
    crashBeforeEntry(fleet)
    await fleet.until(TIME + downMs)
    const next = boot({ jitterMs: 30 * MINUTE })
    await fleet.until(TIME + MINUTE + 2 * SECOND)
    assert.deepEqual(next.values, [1])
  }
})

test('a stopped trigger that is then killed counts, and is warned of, only if it was for a planned time', async () => {
  for (const plannedAt of [undefined, new Date('2029-12-01')]) {
    const { fleet, boot, replicas, operate } = await setUp({ cron: '@monthly' }, () => new Promise(() => {}), 1)
    await operate('triggerJob', { plannedAt })
    const survivor = boot()
    await operate('stopJob')
    void replicas[0].kill()
    await fleet.env.advance(3 * MINUTE)
    const next = boot()
    await fleet.env.advance(3 * MINUTE)
    const warnings = fleet.warnings.filter((code) => code === 'HOLDFAST_JOB_DIED').length
    assert.deepEqual([survivor.values, next.values, warnings], plannedAt ? [[0, 1], [1], 2] : [[0], [0], 0])
  }
})

test('while the slots are unreadable, a new replica reports a recorded failure, but no 0', async () => {
  for (const hasFailed of [true, false]) {
    const { fleet, boot } = await setUp({}, () => hasFailed && fail(), 1)
    await fleet.until(TIME + MINUTE)
    fleet.intercept = ({ name }) => name === 'job' && Promise.reject(new StoreError('permission denied', 'none'))
    const next = boot()
    await fleet.env.advance(MINUTE)
    assert.deepEqual(next.values, hasFailed ? [1] : [])
    fleet.intercept = () => {}
    await fleet.env.advance(MINUTE)
    assert.deepEqual(next.values, [+hasFailed])
  }
})

test('a stop that follows the death of an extra run excuses it only if the lease has yet to expire', async () => {
  for (const isExpired of [false, true]) {
    const { fleet, boot, replicas, operate } = await setUp({ cron: '@monthly' }, () => new Promise(() => {}), 1)
    await operate('triggerJob')
    void replicas[0].kill()
    await fleet.env.advance(isExpired ? MINUTE : SECOND)
    await operate('stopJob')
    const next = boot()
    await fleet.env.advance(3 * MINUTE)
    assert.deepEqual([next.values, fleet.warnings.includes('HOLDFAST_JOB_DIED')], [[+isExpired], isExpired])
  }
})

for (const kind of ['planned', 'triggered'])
  test(`a stopped extra run that is killed does not hide a ${kind} run that died before its entry`, async () => {
    const options = kind === 'planned' ? {} : { cron: '@monthly' }
    const { fleet, boot, operate } = await setUp(options, () => new Promise(() => {}), 1)
    crashBeforeEntry(fleet)
    if (kind === 'triggered') await operate('triggerJob')
    await fleet.until(TIME + MINUTE)
    fleet.intercept = () => {}
    await operate('triggerJob')
    const runner = boot()
    await fleet.env.advance(20 * SECOND)
    await operate('stopJob')
    void runner.kill()
    await fleet.env.advance(MINUTE)
    const next = boot()
    await fleet.env.advance(3 * MINUTE)
    assert.deepEqual([await fleet.outcomes(), next.values], [['unknown', 'unknown'], [1]])
  })
