/** Earlier runs, the last failure and replicas, in virtual time at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { StoreError } from '../../../src/index.js'
import { encodeKeys, hashesOf, hasKey } from '../../../src/jobs/replicas/format.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { createFleet, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const MINUTELY = { cron: '* * * * *', onError() {} }
const DAILY = { cron: '@daily' }

function setUp() {
  const fleet = createFleet('2030-01-01T00:00:30Z')
  const { leases } = fleet.replica({ label: 'operator' })
  const wait = (promise) => fleet.env.runUntil(promise)
  const writes = []
  fleet.intercept = ({ method, name, args }) => method === 'writeRecord' && writes.push({ name, ...args[1] })
  const written = (part: string) => writes.filter(({ name }) => name.includes(part))
  return { fleet, leases, wait, written, details: (key = 'job') => wait(leases.history(key, { details: true })) }
}

test('a job keeps 100 runs and its last failure, although every second write of the archive fails', async () => {
  const { fleet, details } = setUp()
  let tries = 0
  fleet.intercept = ({ method, name, args }) => {
    if (method !== 'writeRecord') return
    assert.doesNotMatch(args[1].value, /secret/)
    if (name.endsWith('archive') && tries++ % 3 < 2) throw new StoreError('refused', 'none')
  }
  const work = (_lease, _run, self) =>
    fleet.starts.length === 3 ? Promise.reject(new RangeError('secret')) : self.sleep(fleet.starts.length * 100)
  for (const skewMs of [0, 10]) fleet.replica({ skewMs }).schedule(MINUTELY, work)
  await fleet.env.advance(113 * MINUTE)
  const { recent, lastFailure, runs } = await details()
  assert.deepEqual(
    recent.map(({ outcome, at }) => [outcome, Math.floor(+at / MINUTE) * MINUTE]),
    fleet.starts
      .slice(13)
      .map(({ plannedAt }) => ['succeeded', plannedAt])
      .reverse(),
  )
  assert.ok(recent.every(({ durationMs }, index) => Math.abs(durationMs - (113 - index) * 100) < 500))
  const { slot, error, label, message } = lastFailure
  const { plannedAt, replica } = fleet.starts[2]
  assert.deepEqual([+slot, error, label, message, runs.length], [plannedAt, 'RangeError', replica, undefined, 10])
})

test('a crash and missed times reach the archive once', async () => {
  const { fleet, details } = setUp()
  fleet.replica().schedule(MINUTELY, (_lease, _run, self) => self.kill())
  await fleet.env.advance(5 * MINUTE)
  fleet.replica().schedule(MINUTELY)
  await fleet.env.advance(20 * MINUTE)
  const { recent, lastFailure } = await details()
  assert.deepEqual(
    recent.map(({ outcome, count }) => count ?? outcome),
    [...Array(21).fill('succeeded'), 3, 'unknown'],
  )
  assert.deepEqual([lastFailure.outcome, lastFailure.label], ['unknown', 'replica 2'])
})

test('a message fits beside 100 runs, belongs to its own failure, and is erased with the history', async () => {
  const { fleet, leases, wait, written, details } = setUp()
  const wide = '€'.repeat(64)
  const run = (options, error = undefined) =>
    wait(leases.once('job', { label: wide, ...options }, () => error && Promise.reject(error)).catch(() => {}))
  const error = new Error('secret', { cause: new Error('😀\0'.repeat(9_000)) })
  await run({ slot: wide, recordErrors: true }, Object.assign(error, { code: wide }))
  for (let count = 0; count < 110; count++) await run({ slot: `${count}` })
  const { recent, lastFailure } = await details()
  assert.equal(recent.length, 100)
  assert.match(lastFailure.message, /^secret\ncaused by: 😀.*…$/s)
  for (const { value } of written('')) assert.match(value, /^[ -~]{1,8192}$/)
  await run({ slot: 'later' }, new Error('another'))
  assert.equal((await details()).lastFailure.message, undefined)
  await fleet.env.advance(SECOND)
  await wait(leases.clearHistory('job'))
  assert.doesNotMatch(written('archive').at(-1).value, /secret/)
  await run({ slot: 'again' })
  const again = await details()
  assert.deepEqual([again.recent.length, again.lastFailure], [1, undefined])
})

test('a key per entity gets no further record or request', async () => {
  const { fleet, leases, wait } = setUp()
  const names = new Set()
  fleet.intercept = ({ name }) => names.add(name)
  await assert.rejects(wait(leases.once('k', { slot: 'a', retry: true }, () => Promise.reject(new Error()))))
  await wait(leases.once('k', { slot: 'a', retry: true }, () => {}))
  await fleet.env.advance(MINUTE)
  assert.deepEqual([...names].sort(), ['k', 'k#holdfast-control', 'k#holdfast-history'])
})

test('jobs start on time if the new records are refused or never answered', async () => {
  const delays = []
  for (const answer of [
    () => {},
    () => Promise.reject(new StoreError('denied', 'none')),
    () => new Promise(() => {}),
  ]) {
    const { fleet, details } = setUp()
    fleet.intercept = ({ name }) => /archive|replica/.test(name) && answer()
    fleet.replica().schedule(MINUTELY)
    await fleet.env.advance(12 * MINUTE)
    const { state, replicas, detailsError, recent } = await details()
    const expected = delays.length === 0 ? ['present', false, 12] : ['unknown', true, 10]
    assert.deepEqual([state, replicas.state, !!detailsError, recent.length], ['ok', ...expected])
    delays.push(fleet.starts.map(({ at, plannedAt }) => Math.round(at - plannedAt)))
    assert.deepEqual(delays.at(-1), delays[0])
  }
})

test('a job has the replicas that schedule it, and they are absent once all have stopped or died', async () => {
  const { fleet, leases, wait, details } = setUp()
  const [a, b, c] = ['a', 'b', 'c'].map((label) => fleet.replica({ label, hasSteadyWall: false }))
  for (const replica of [a, b, c]) replica.schedule(DAILY, undefined, replica === c ? 'other' : 'job')
  const shown = async () => {
    const { state, list } = (await details()).replicas
    return [state, ...list.map((each) => `${each.label} ${each.state}`).sort()]
  }
  await fleet.env.advance(5 * SECOND)
  assert.deepEqual(await shown(), ['present', 'a alive', 'b alive'])
  fleet.loseData()
  await fleet.env.advance(5 * MINUTE)
  await wait(a.leases.close())
  assert.deepEqual(await shown(), ['present', 'a stopped', 'b alive'])
  void b.kill()
  await fleet.env.advance(151 * SECOND)
  assert.deepEqual([await shown(), (await details()).problem], [['absent', 'a stopped', 'b silent'], undefined])
  const { version } = JSON.parse(readFileSync(new URL('../../../../package.json', import.meta.url), 'utf8'))
  const [first] = await wait(leases.replicas())
  assert.deepEqual([first.label, first.version, first.jobCount], ['c', version, 1])
})

test('a replica writes once a minute however many jobs it has, and only when awake if it sleeps', async () => {
  for (const [count, idlePollMs, minutes, reports, state] of [
    [100, undefined, 5, 5, 'alive'],
    [1, HOUR, 150, 3, 'asleep'],
    [1, Infinity, 2_000, 2, 'asleep'],
  ]) {
    const { fleet, written, details } = setUp()
    const replica = fleet.replica({ hasSteadyWall: false })
    for (let index = 0; index < count; index++) replica.schedule({ ...DAILY, idlePollMs }, undefined, `${index}`)
    await fleet.env.advance(minutes * MINUTE)
    assert.deepEqual([written('replica').length, (await details('0')).replicas.list[0].state], [reports, state])
  }
})

test('30 replicas that start together are all listed, and later generations reuse their records', async () => {
  const { fleet, leases, wait, written } = setUp()
  for (let generation = 0; generation < 5; generation++) {
    const replicas = Array.from({ length: 30 }, () => fleet.replica())
    for (const replica of replicas) replica.schedule(DAILY)
    await fleet.env.advance(30 * SECOND)
    const alive = (await wait(leases.replicas())).filter(({ state }) => state === 'alive')
    assert.deepEqual(alive.map(({ label }) => label).sort(), replicas.map(({ name }) => name).sort())
    await wait(Promise.all(replicas.map((replica) => replica.leases.close())))
  }
  assert.ok(new Set(written('replica').map(({ name }) => name)).size < 75)
})

test('the keys of 2,000 jobs fit into one record', () => {
  const keys = Array.from({ length: 4_000 }, (_, index) => `job ${index}`)
  const text = encodeKeys(new Set(keys.slice(0, 2_000)))
  const filter = Buffer.from(text, 'base64')
  assert.ok(text.length <= 7_200)
  assert.deepEqual(
    keys.filter((key) => hasKey(filter, hashesOf(key))),
    keys.slice(0, 2_000),
  )
})

test('a schedule stops without waiting for the clock while the store refuses calls', async () => {
  for (const outageMs of [0, MINUTE])
    for (const end of [(job) => job.stop(), (_job, leases) => leases.close()]) {
      const { leases, advance, disconnect } = testLeases({ onWarning() {} })
      const job = schedule(leases, 'job', { cron: '0 0 1 7 *' }, () => {})
      await advance(SECOND)
      disconnect()
      await advance(outageMs)
      assert.equal(await Promise.race([end(job, leases), setTimeout(100, 'waiting')]), undefined)
    }
})

test("a stored message has no URL's password, and goes when a later failure is archived", async () => {
  const { fleet, leases, wait, written } = setUp()
  const fail = (options, message) =>
    assert.rejects(wait(leases.once('job', options, () => Promise.reject(new Error(message)))))
  await fail({ slot: 'a', recordErrors: true }, `private postgres://app:${'hunter2'.repeat(400)}@db/app`)
  await fleet.env.advance(SECOND)
  assert.match(written('archive').at(-1).value, /"private postgres:\/\/\*\*\*@db\/app"/)
  for (let count = 0; count < 5; count++) await fail({ slot: `${count}` }, 'another')
  await fleet.env.advance(SECOND)
  assert.doesNotMatch(written('archive').at(-1).value, /private/)
})
