/** The option `retryDelayMs` of `schedule()`, in virtual time at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createFleet, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const at = (time: string) => Date.parse(`2030-01-01T${time}Z`)
const fail = () => assert.fail('the mail server is down')

function setup(options, work: (...args) => unknown = fail, replicas = 2) {
  const fleet = createFleet('2030-01-01T02:29Z')
  const alerts = []
  const onAlert = ({ outcome, attempt }) => void alerts.push({ outcome, attempt, at: fleet.now() })
  const boot = (more = {}) => {
    const replica = fleet.replica()
    const job = replica.schedule({ cron: '30 2 * * *', retries: 3, onError() {}, onAlert, ...options, ...more }, work)
    return { ...replica, job }
  }
  /** Asserts the range of each pause, in seconds. */
  const assertPauses = (...ranges) => {
    const pauses = fleet.starts.slice(1).map((start, index) => (start.at - fleet.starts[index].at) / SECOND)
    const fits = pauses.every((pause, index) => pause >= ranges[index]?.[0] && pause <= ranges[index][1])
    assert.ok(fits && pauses.length === ranges.length, `the pauses were ${pauses}`)
  }
  return { fleet, alerts, boot, assertPauses, booted: Array.from({ length: replicas }, () => boot()) }
}

for (const replicas of [1, 3]) {
  test(`${replicas} replicas: retries outlast an outage of two minutes, without an alert`, async () => {
    const work = () => fleet.now() < at('02:32') && fail()
    const { fleet, alerts, assertPauses } = setup({ retryDelayMs: 50 * SECOND, retries: 5 }, work, replicas)
    await fleet.until(at('04:00'))
    assertPauses(...Array(replicas === 1 ? 2 : 3).fill([50, 82]))
    assert.deepEqual([(await fleet.history()).state, alerts], ['ok', []])
  })

  test(`${replicas} replicas: a short delay doubles up to 30 s, and the default is a second`, async () => {
    for (const [retryDelayMs, seconds] of [
      [undefined, [1, 2, 4]],
      [10 * SECOND, [10, 20, 30]],
    ] as const) {
      const { fleet, assertPauses } = setup({ retryDelayMs }, fail, replicas)
      await fleet.until(at('02:40'))
      assertPauses(...seconds.map((each) => [each, 2 * each + 3]))
    }
  })
}

for (const idlePollMs of [undefined, Number.POSITIVE_INFINITY])
  test(`with idlePollMs ${idlePollMs}, late retries are neither overdue nor reported early`, async () => {
    const { fleet, alerts, assertPauses } = setup({ retryDelayMs: 40 * MINUTE, idlePollMs })
    for (const [index, time] of ['03:05', '03:45', '04:25'].entries()) {
      await fleet.until(at(time))
      const { state, retry, isLate } = await fleet.history()
      assert.deepEqual([state, retry.attempt, isLate, alerts], ['failed', index + 2, undefined, []])
    }
    await fleet.until(at('06:00'))
    assertPauses(...Array(3).fill([2_400, 2_435]))
    assert.deepEqual([alerts.map(({ attempt }) => attempt), await fleet.outcomes()], [[4], Array(4).fill('failed')])
  })

test('a restart during the pause neither shortens nor repeats it', async () => {
  const { fleet, boot, booted, assertPauses } = setup({ retryDelayMs: 40 * MINUTE, retries: 1 }, fail, 1)
  await fleet.until(at('03:00'))
  void booted[0].kill()
  boot()
  await fleet.until(at('04:00'))
  assertPauses([2_400, 2_435])
})

test('after a crash, a replica that starts late retries before the window closes', async () => {
  const work = (_lease, { attempt }, replica) => attempt === 1 && replica.kill()
  const { fleet, boot, assertPauses } = setup({ retryDelayMs: 40 * MINUTE }, work, 1)
  await fleet.until(at('03:00'))
  boot()
  await fleet.until(at('04:00'))
  assertPauses([2_400, 3_600])
})

test('the next planned time starts punctually, and the retry that it cuts off is reported', async () => {
  const work = () => fleet.starts.length === 1 && fail()
  const { fleet, alerts, assertPauses } = setup({ cron: '*/10 * * * *', retryDelayMs: 15 * MINUTE }, work)
  await fleet.until(at('02:49'))
  assertPauses([599, 601])
  assert.deepEqual(
    alerts.map(({ outcome, attempt }) => `${outcome} ${attempt}`),
    ['failed 1'],
  )
})

test('of replicas with different values, the shortest decides, and no attempt is repeated', async () => {
  const { fleet, alerts, boot, assertPauses } = setup({ retryDelayMs: 20 * MINUTE }, fail, 1)
  boot({ retryDelayMs: MINUTE })
  await fleet.until(at('05:00'))
  assertPauses(...Array(3).fill([60, 95]))
  assert.deepEqual([fleet.starts.map(({ attempt }) => attempt), alerts.length], [[1, 2, 3, 4], 1])
})

test('a new expression does not give up a retry for which an old replica is waiting', async () => {
  const work = (_lease, { attempt }) => attempt === 1 && fail()
  const { fleet, alerts, boot } = setup({ retryDelayMs: 10 * MINUTE }, work, 1)
  await fleet.until(at('02:31'))
  boot({ cron: '0 12 * * *', retryDelayMs: undefined })
  await fleet.until(at('02:39'))
  assert.equal((await fleet.history()).retry?.attempt, 2)
  await fleet.until(at('03:00'))
  assert.deepEqual([await fleet.outcomes(), alerts], [['succeeded', 'failed'], []])
})

test('stop() does not wait for the pause, and pausing the job cancels the retry', async () => {
  const { fleet, booted } = setup({ retryDelayMs: 10 * MINUTE })
  await fleet.until(at('02:31'))
  await fleet.env.runUntil(booted[0].job.stop())
  assert.ok(fleet.now() < at('02:32'))
  await fleet.env.runUntil(booted[1].leases.pauseJob('job', { forMs: MINUTE }))
  await fleet.until(at('04:00'))
  assert.equal(fleet.starts.length, 1)
})

test('a delay that could never take effect is refused', () => {
  const { boot } = setup({}, fail, 0)
  assert.throws(() => boot({ retryDelayMs: HOUR }), /retryDelayMs.*less than catchUpMs.*raise/)
  assert.throws(() => boot({ retryDelayMs: MINUTE, retries: undefined }), /retryDelayMs requires retries/)
  for (const retryDelayMs of [0, -1, '1m', Number.NaN]) assert.throws(() => boot({ retryDelayMs }), /retryDelayMs/)
  for (const more of [{ catchUpMs: 2 * HOUR }, { retries: 0 }]) boot({ retryDelayMs: HOUR, ...more })
})
