/** `lease.reportProgress()`: what it stores, when, and at what cost. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createLeases, StoreError } from '../../../src/index.js'
import { HistoryRecord } from '../../../src/jobs/history/record.js'
import { JOBS } from '../../../src/jobs/shared.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { createFleet, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const DUE = Date.parse('2030-01-01T02:00Z')
const counts = (done: number, more = {}) => ({ done, skipped: 0, failed: 0, ...more })

function setUp() {
  const fleet = createFleet('2030-01-01T01:59Z')
  const writes = []
  fleet.intercept = ({ method, name, args }) => {
    if (method === 'writeRecord' && name.endsWith('history')) writes.push(args[1].value)
  }
  const runs = async () => (await fleet.history()).runs.map(({ outcome, progress }) => [outcome, progress])
  return { fleet, writes, runs }
}

/** Starts a run of `once()`, whose lease the test uses. */
async function started(options = {}) {
  const world = setUp()
  const replica = world.fleet.replica()
  const [begun, end] = [Promise.withResolvers(), Promise.withResolvers()]
  const call = replica.leases.once('job', { slot: 'a', ...options }, (lease) => {
    begun.resolve(lease)
    return end.promise
  })
  call.catch(() => {})
  const { env } = world.fleet
  const finish = (error?) => {
    end.resolve(error && Promise.reject(error))
    return env.runUntil(call)
  }
  return { ...world, replica, env, finish, lease: await env.runUntil(begun.promise) }
}

test('the latest counts are stored every five seconds, and with the end', async () => {
  const { env, lease, runs, writes, finish } = await started()
  for (let done = 1; done <= 6_000; done++) {
    lease.reportProgress({ done, total: 7_000 })
    if (done % 100 === 0) await env.advance(SECOND)
  }
  // Each write waits for the next report, and then five seconds.
  const [[outcome, { done }]] = await runs()
  assert.deepEqual([outcome, done >= 5_400, writes.length], ['running', true, 1 + 10])
  const last = { done: 6_990, skipped: 7, failed: 3 }
  lease.reportProgress(last)
  last.done = 0
  await finish()
  lease.reportProgress({ done: 1 })
  await env.advance(MINUTE)
  assert.deepEqual(await runs(), [['succeeded', { done: 6_990, skipped: 7, failed: 3 }]])
  assert.equal(writes.length, 1 + 10 + 1)
})

test('counts cost no request if the run is short, or if they have not changed', async () => {
  const sent = async (seconds: number, report) => {
    const { env, lease, replica, finish, writes } = await started()
    for (let second = 0; second < seconds; second++) {
      report(lease)
      await env.advance(SECOND)
    }
    await finish()
    await env.advance(MINUTE)
    return { all: replica.sent, writes: writes.length, hasField: writes.some((value) => value.includes('progress')) }
  }
  const [silent, same] = [() => {}, (lease) => lease.reportProgress({ done: 1 })]
  assert.equal((await sent(4, same)).all, (await sent(4, silent)).all)
  assert.partialDeepStrictEqual(await sent(60, silent), { writes: 2, hasField: false })
  assert.partialDeepStrictEqual(await sent(60, same), { writes: 3, hasField: true })
})

test('a run that fails or loses its lease keeps its last counts', async () => {
  const failing = await started()
  failing.lease.reportProgress({ done: 2, failed: 1, total: 0 })
  await assert.rejects(failing.finish(new Error('declined')), /declined/)
  assert.deepEqual(await failing.runs(), [['failed', counts(2, { failed: 1, total: 0 })]])

  const { env, lease, fleet, runs } = await started()
  lease.reportProgress({ done: 2 })
  await using operator = createLeases(fleet.server.connect(), { environment: env })
  await env.runUntil(operator.revoke('job', { force: true }))
  await env.advance(MINUTE)
  lease.reportProgress({ done: 3 })
  await env.advance(MINUTE)
  assert.deepEqual(await runs(), [['lost', counts(2)]])
})

test('a write that fails does not disturb the work, and is repeated without a new report', async () => {
  const { env, lease, fleet, runs } = await started()
  fleet.intercept = ({ name }) => name.endsWith('history') && Promise.reject(new StoreError('refused', 'none'))
  lease.reportProgress({ done: 1 })
  await env.advance(30 * SECOND)
  assert.deepEqual([lease.held, fleet.warnings, await runs()], [true, ['HOLDFAST_HISTORY'], [['running', undefined]]])
  fleet.intercept = () => {}
  await env.advance(20 * SECOND)
  assert.deepEqual(await runs(), [['running', counts(1)]])
})

test('a write that is under way never replaces the end', async () => {
  for (let ms = 4_980; ms < 5_300; ms += 20) {
    const { env, lease, runs, finish } = await started()
    lease.reportProgress({ done: 1 })
    await env.advance(ms)
    lease.reportProgress({ done: 2 })
    await finish()
    await env.advance(MINUTE)
    assert.deepEqual(await runs(), [['succeeded', counts(2)]], `after ${ms} ms`)
  }
})

test('after a crash the counts stay, the window counts from the last of them, and the retry has its own', async () => {
  const { fleet, runs } = setUp()
  const options = { cron: '0 2 * * *', retries: 1, catchUpMs: 10 * MINUTE, onError() {} }
  fleet.replica().schedule(options, async (lease, _run, self) => {
    await self.sleep(HOUR)
    lease.reportProgress({ done: 40, total: 100 })
    await self.sleep(7 * SECOND)
    lease.reportProgress({ done: 41, total: 100 })
    await self.kill()
  })
  await fleet.until(DUE + HOUR + 5 * MINUTE)
  const crashed = ['unknown', counts(40, { total: 100 })]
  assert.deepEqual(await runs(), [crashed])
  assert.ok((await fleet.history()).retry.until >= DUE + HOUR + 10 * MINUTE)
  fleet.replica().schedule(options, async (lease, _run, self) => {
    await self.sleep(2 * MINUTE)
    lease.reportProgress({ done: 59, skipped: 41, total: 100 })
  })
  await fleet.env.advance(MINUTE)
  assert.deepEqual(await runs(), [['running', undefined], crashed])
  await fleet.env.advance(2 * MINUTE)
  assert.deepEqual(await runs(), [['succeeded', counts(59, { skipped: 41, total: 100 })], crashed])
})

test('a report of life keeps the counts', async () => {
  const { fleet, runs, writes } = setUp()
  fleet.replica().schedule({ cron: '0 2 * * *', retries: 1, catchUpMs: 10 * MINUTE }, (lease, _run, self) => {
    lease.reportProgress({ done: 1 })
    return self.sleep(2 * HOUR)
  })
  await fleet.until(DUE + HOUR)
  assert.ok(JSON.parse(writes.at(-1)).runs[0].aliveAt > DUE + 30 * MINUTE)
  assert.deepEqual(await runs(), [['running', counts(1)]])
})

test('the counts of a replaced schedule do not make it the current one', async () => {
  const { fleet } = setUp()
  const old = fleet.replica().schedule({ cron: '0 2 * * *' }, async (lease, _run, self) => {
    for (let done = 0; done < 600; done++) {
      lease.reportProgress({ done })
      await self.sleep(SECOND)
    }
  })
  await fleet.until(DUE + MINUTE)
  void old.stop()
  fleet.replica().schedule({ cron: '0 3 * * *' })
  await fleet.env.advance(MINUTE)
  assert.equal((await fleet.history()).schedule.cron, '0 3 * * *')
})

test('the failure gauge of once() keeps its value while counts are stored', async () => {
  const { env, lease, replica } = await started({ overdueAfterMs: HOUR })
  const gauge = () => replica.leases[JOBS].health()[0].hasLastRunFailed
  assert.equal(gauge(), false)
  lease.reportProgress({ done: 1 })
  await env.advance(10 * SECOND)
  assert.equal(gauge(), false)
})

test('copies of a history merge to the latest counts, in any order, even if those are lower', async () => {
  const { env, lease, writes, finish } = await started()
  for (const done of [9, 4]) {
    lease.reportProgress({ done })
    await env.advance(10 * SECOND)
  }
  lease.reportProgress({ done: 6 })
  await finish()
  const done = (values: string[]) => new HistoryRecord('job', values).runs.map(({ progress }) => progress?.[0])
  for (const [index, expected] of [undefined, 9, 4, 6].entries())
    for (const earlier of writes.slice(0, index + 1)) {
      assert.deepEqual(done([earlier, writes[index]]), [expected])
      assert.deepEqual(done([writes[index], earlier]), [expected])
    }
  for (const damaged of ['"6"', '[6]', '[-6,0,0,null]', '[6,0,0,0.5]'])
    assert.throws(() => done([writes[3].replace('[6,0,0,null]', damaged)]), { code: 'ERR_LEASE_BAD_RECORD' })
})

test('the largest counts leave room for ten runs, and for one beside the longest names', async () => {
  const most = Number.MAX_SAFE_INTEGER
  const progress = { done: most, skipped: most, failed: most, total: most }
  const odd = (length: number) => '\u0001'.repeat(length)
  for (const [key, text, expected] of [
    ['job', 'x'.repeat(64), 10],
    [odd(1_024), odd(255), 2],
  ] as const) {
    await using world = testLeases({ namespace: text, label: text })
    const work = (lease) => {
      lease.reportProgress(progress)
      throw Object.assign(new Error(), { name: text })
    }
    for (let n = 0; n < 12; n++) await assert.rejects(world.leases.once(key, { slot: text + n }, work))
    const stored = (await world.leases.history(key)).runs.filter((run) => run.progress)
    assert.deepEqual([stored.length, stored[0].progress], [expected, progress])
  }
})

test('the last failure keeps its counts after it has left the history', async () => {
  await using world = testLeases()
  const fail = (lease) => {
    lease.reportProgress({ done: 1, failed: 2 })
    throw new Error()
  }
  await assert.rejects(world.leases.once('job', { slot: 'bad' }, fail))
  for (let n = 0; n < 15; n++) {
    await world.advance(SECOND)
    await world.leases.once('job', { slot: `good ${n}` }, () => {})
  }
  const { lastFailure } = await world.leases.history('job', { details: true })
  assert.deepEqual(lastFailure.progress, counts(1, { failed: 2 }))
})

test('other leases, groups and runs without a history store nothing', async () => {
  const { fleet, writes } = setUp()
  const { leases, sleep } = fleet.replica()
  const work = (lease) => {
    lease.reportProgress({ done: 1 })
    assert.throws(() => lease.reportProgress({ done: -1 }), RangeError)
    return sleep(20 * SECOND)
  }
  for (const call of [
    () => leases.run('a', work),
    () => leases.runAll(['a', 'b'], work),
    () => leases.semaphore('c', { limit: 3 }).run(work),
    () => leases.semaphore('c', { limit: 3 }).runMany(2, work),
    () => leases.once('e', { slot: 'a', history: false }, work),
  ])
    await fleet.env.runUntil(call())
  assert.deepEqual(writes, [])
})

test("reentrant calls for a job's key report to its run", async () => {
  await using world = testLeases({ reentrant: true })
  const { leases } = world
  const work = (lease) => lease.reportProgress({ done: 1 })
  await leases.once('one', { slot: 'a', retry: true }, () => leases.run('one', work))
  await leases.once('group', { slot: 'a' }, () => leases.runAll(['another', 'group'], work))
  for (const key of ['one', 'group']) assert.deepEqual((await leases.history(key)).runs[0].progress, counts(1))
})

test('bad counts are refused, and leave the earlier ones', async () => {
  const { lease, runs, finish } = await started()
  lease.reportProgress({ done: 1, skipped: undefined, failed: undefined, total: undefined })
  for (const [bad, name, message] of [
    [undefined, 'TypeError', /expected counts such as \{ done, total \}, but got undefined/],
    [null, 'TypeError', /but got null/],
    [50, 'TypeError', /but got 50/],
    [{ total: 5 }, 'TypeError', /^reportProgress: done must be a whole number .* but got undefined/],
    [{ done: 1, total: '5' }, 'TypeError', /total must be .* but got "5"/],
    [{ done: 1, total: 5n }, 'TypeError', /total must be .* but got 5n/],
    [{ done: 1, total: null }, 'TypeError', /total must be .* but got null/],
    [{ done: 1, totl: 5 }, 'TypeError', /Did you mean total/],
    [{ done: 0.5 }, 'RangeError', /done must be/],
    [{ done: 1, skipped: -1 }, 'RangeError', /skipped must be/],
    [{ done: 1, failed: Number.NaN }, 'RangeError', /failed must be/],
    [{ done: 1, total: Number.POSITIVE_INFINITY }, 'RangeError', /total must be/],
  ])
    assert.throws(() => lease.reportProgress(bad), { name, message })
  await finish()
  assert.deepEqual(await runs(), [['succeeded', counts(1)]])
})
