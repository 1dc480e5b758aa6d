/** An orderly shutdown costs no retry. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StoreError, sleep } from '../../../src/index.js'
import { plainClaim } from '../../support/core/claims.js'
import { createFleet, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'
import { DUE, scriptedJob } from '../../support/simulation/shutdowns.js'

function setup(script: string, options = {}, { replicas = 1, replaces = true } = {}) {
  const fleet = createFleet('2030-01-01T01:59Z')
  const job = scriptedJob(fleet, script, { retries: 1, ...options }, { replaces })
  return { fleet, ...job, booted: Array.from({ length: replicas }, () => job.boot()) }
}

/** The only replica has shut down in the last attempt. */
async function afterLastAttempt(script = '', options = {}) {
  const world = setup(`fail close ${script}`, options, { replaces: false })
  world.fleet.keepsWrites = true
  await world.fleet.until(DUE + MINUTE)
  assert.deepEqual(await world.fleet.outcomes(), ['lost', 'failed'])
  return world
}

const closes = (count: number) => Array(count).fill('close').join(' ')
const upTo = (count: number) => Array.from({ length: count }, (_, index) => index + 1)

for (const replicas of [1, 3])
  for (const [retries, script, alert] of [
    [2, `${closes(3)} succeed`],
    [1, `${closes(5)} fail succeed`],
    [1, `fail ${closes(5)} succeed`],
    [1, 'die close succeed'],
    [1, closes(7), 'lost 7'],
    [1, `fail ${closes(6)}`, 'lost 7'],
    [1, 'close fail close fail', 'failed 4'],
    [1, 'fail die', 'unknown 2'],
    [1, 'fail close die', 'unknown 3'],
    [1, 'fail close hang', 'lost 3'],
    // The history has only ten entries.
    [11, `close close ${'fail '.repeat(11)}fail`, 'failed 14'],
    [0, 'close', 'lost 1'],
  ] as const)
    test(`${replicas} replicas, ${retries} retries: ${script}`, async () => {
      const { fleet, attempts, alerts, boot } = setup(script, { retries, maxHoldMs: MINUTE }, { replicas })
      await fleet.until(DUE + 15 * MINUTE)
      boot()
      await fleet.until(DUE + 20 * MINUTE)
      const { state, problem, retry } = await fleet.history()
      assert.deepEqual([attempts(), alerts], [upTo(script.split(' ').length), alert ? [alert] : []])
      assert.deepEqual([state, problem, retry], alert ? ['failed', 'failed', undefined] : ['ok', undefined, undefined])
    })

test('shutdowns do not make the pause longer than the window allows', async () => {
  const { fleet, attempts, alerts } = setup(`fail ${closes(5)}`, { catchUpMs: 20 * SECOND })
  await fleet.until(DUE + 10 * MINUTE)
  assert.deepEqual([attempts(), alerts], [upTo(7), []])
})

test('the status announces the attempt that replaces the last one, and a late replica starts it', async () => {
  const { fleet, boot, attempts, alerts } = await afterLastAttempt()
  const { attempt, maxAttempts } = (await fleet.history()).retry
  assert.deepEqual([attempt, maxAttempts], [3, 3])
  await fleet.until(DUE + 30 * MINUTE)
  boot()
  await fleet.until(DUE + 35 * MINUTE)
  assert.deepEqual([attempts(), alerts, (await fleet.history()).state], [upTo(3), [], 'ok'])
})

test('a replica that starts after the window has closed reports the shutdown', async () => {
  const { fleet, boot, attempts, alerts } = await afterLastAttempt('', { catchUpMs: 5 * MINUTE })
  await fleet.until(DUE + 10 * MINUTE)
  boot()
  await fleet.until(DUE + 15 * MINUTE)
  assert.deepEqual([attempts(), alerts], [upTo(2), ['lost 2']])
})

test('a replica that starts during a last attempt that outlasts its window takes over at once', async () => {
  const { fleet, boot, booted, attempts } = setup('fail hang', { catchUpMs: MINUTE })
  await fleet.until(DUE + 10 * MINUTE)
  boot()
  await fleet.until(DUE + 15 * MINUTE)
  await fleet.env.runUntil(booted[0].leases.close().catch(() => {}))
  await fleet.until(fleet.now() + 15 * SECOND)
  assert.deepEqual(attempts(), upTo(3))
})

test('a shutdown that is recorded after the key was freed is not taken for a crash', async () => {
  const { fleet, boot, attempts, alerts } = setup('fail hang', {}, { replicas: 0 })
  const patient = boot({}, { ttlMs: MINUTE, callTimeoutMs: 8 * SECOND })
  await fleet.until(DUE + 20 * SECOND)
  boot()
  await fleet.until(DUE + MINUTE)
  let wasEarly = false
  let isDelayed = false
  fleet.intercept = async ({ method, name, replica }) => {
    if (replica !== patient) wasEarly ||= isDelayed && method === 'readRecord' && name === 'job'
    else if (method === 'writeRecord' && name === 'job#holdfast-history') {
      isDelayed = true
      await sleep(fleet.env.clock, 6 * SECOND)
      isDelayed = false
    }
  }
  patient.leases.close().catch(() => {})
  await fleet.until(DUE + 5 * MINUTE)
  assert.deepEqual([wasEarly, attempts(), alerts], [true, upTo(3), []])
})

test('a shutdown of the last attempt that cannot be recorded ends with an alert', async () => {
  const { fleet, boot, booted, attempts, alerts } = setup('fail hang')
  await fleet.until(DUE + MINUTE)
  boot()
  fleet.intercept = ({ method, replica }) => {
    if (replica === booted[0] && method === 'writeRecord') throw new StoreError('connection refused', 'none')
  }
  booted[0].leases.close().catch(() => {})
  await fleet.until(DUE + 5 * MINUTE)
  assert.deepEqual([attempts(), alerts], [upTo(2), ['unknown 2']])
})

for (const [retries, count] of [
  [0, 2],
  [5, 3],
])
  test(`after a shutdown of the last attempt, a replica with ${retries} retries ends at attempt ${count}`, async () => {
    const { fleet, boot, attempts, alerts } = await afterLastAttempt('fail')
    boot({ retries })
    await fleet.until(DUE + 10 * MINUTE)
    assert.deepEqual([attempts(), alerts.length, (await fleet.history()).retry], [upTo(count), 1, undefined])
  })

for (const [script, alert] of [
  ['fail fail', 'failed 2'],
  ['fail die', 'unknown 2'],
])
  test(`a replica with more retries does not follow a last attempt that no shutdown has ended: ${script}`, async () => {
    const { fleet, boot, attempts, alerts } = setup(script, {}, { replaces: false })
    await fleet.until(DUE + MINUTE)
    boot({ retries: 5 })
    await fleet.until(DUE + 10 * MINUTE)
    assert.deepEqual([attempts(), alerts], [upTo(2), [alert]])
  })

test('a history that has gone back to the shutdown does not repeat the success that followed', async () => {
  const { fleet, boot, attempts } = await afterLastAttempt()
  const call = { signal: new AbortController().signal, timeoutMs: SECOND }
  const older = fleet.server
  await fleet.restore(fleet.now())
  let slots: unknown
  fleet.intercept = ({ method, name, args }) => {
    if (method === 'writeRecord' && name === 'job') slots = args[1]
  }
  const replica = boot()
  await fleet.until(DUE + 2 * MINUTE)
  void replica.kill()
  const key = { namespace: 'default', name: 'job' }
  fleet.server = older
  const store = older.connect()
  const claim = plainClaim('replay', { key })
  const { fence } = await store.acquire(claim, call)
  await store.writeRecord({ ...claim, fence }, slots, call)
  await store.release(claim, call)
  assert.deepEqual([await fleet.outcomes(), (await fleet.history()).retry], [['lost', 'failed'], undefined])
  boot()
  await fleet.until(DUE + 10 * MINUTE)
  assert.deepEqual(attempts(), upTo(3))
})

for (const [name, cancel] of Object.entries({
  stopJob: (leases) => leases.stopJob('job'),
  pauseJob: (leases) => leases.pauseJob('job'),
}))
  for (const isBefore of [true, false])
    test(`${name}() just ${isBefore ? 'before' : 'after'} a shutdown of the last attempt is obeyed`, async () => {
      const { fleet, boot, booted, attempts } = setup('fail hang')
      await fleet.until(DUE + MINUTE)
      const steps = [() => cancel(fleet.replica().leases), () => booted[0].leases.close().catch(() => {})]
      for (const step of isBefore ? steps : steps.toReversed()) await fleet.env.runUntil(step())
      boot()
      await fleet.until(DUE + 10 * MINUTE)
      assert.deepEqual([attempts(), (await fleet.history()).retry], [upTo(2), undefined])
    })

test('a triggered run that a shutdown interrupts is not repeated', async () => {
  const fleet = createFleet('2030-01-01T01:00Z')
  const boot = () => {
    const replica = fleet.replica()
    replica.schedule({ cron: '0 2 * * *', retries: 2, onError() {} }, () => replica.sleep(HOUR))
    return replica
  }
  const { leases } = boot()
  await fleet.until('2030-01-01T01:01Z')
  await fleet.env.runUntil(leases.triggerJob('job', { waitMs: 20 * SECOND }))
  await fleet.env.runUntil(leases.close().catch(() => {}))
  boot()
  await fleet.until('2030-01-01T01:10Z')
  assert.deepEqual(await fleet.outcomes(), ['lost'])
})
