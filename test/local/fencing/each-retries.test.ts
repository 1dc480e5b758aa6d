/** Whether a scheduled job is retried after `guard.each()` has met a step twice. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { range, setUp } from '../../support/fencing/sqlite-batch.js'
import { until } from '../../support/waiting/until.js'

/** Runs a job that has one retry. `drain` removes each item from `pending` as it commits. */
async function night(t, work) {
  const { leases, advance, close } = testLeases({ onWarning() {} })
  t.after(close)
  const { each } = setUp()
  let outcome: string | undefined
  const onAlert = ({ attempt }) => {
    outcome ??= `alert after attempt ${attempt}`
  }
  schedule(
    leases,
    'settle',
    { cron: '1 0 * * *', timeZone: 'UTC', retries: 1, onError() {}, onAlert },
    async (holder, run) => {
      const drain = (pending, items = [...pending]) =>
        each(items, (id, commit) => commit(() => pending.delete(id)), { holder, id: run })
      await work(drain, run.attempt)
      outcome ??= `success in attempt ${run.attempt}`
    },
  )
  await until('the run ends', () => advance(10_000).then(() => outcome !== undefined), 60_000)
  return outcome
}

const wrappers = {
  'as it is': (error) => error,
  'as a cause': (cause) => new Error('settling failed', { cause }),
  'in an AggregateError': (error) => new AggregateError([new Error('another'), error]),
}
for (const [how, wrap] of Object.entries(wrappers))
  test(`steps that collide between two calls end the run, if the job throws the error ${how}`, async (t) => {
    const [orders, refunds] = [new Set(range(3)), new Set(range(3))]
    const outcome = await night(t, async (drain) => {
      await drain(orders)
      await drain(refunds).catch((error) => Promise.reject(wrap(error)))
    })
    assert.deepEqual([outcome, refunds.size], ['alert after attempt 1', 3])
  })

function* breakingOff(items) {
  yield* items
  throw new Error('connection reset')
}

test('such a collision also ends the run if the source fails afterwards', async (t) => {
  const [orders, refunds] = [new Set(range(3)), new Set(range(3))]
  const outcome = await night(t, async (drain, attempt) => {
    await drain(orders)
    await drain(refunds, attempt === 1 ? breakingOff([0]) : undefined)
  })
  assert.equal(outcome, 'alert after attempt 1')
})

test('a step that one call repeats ends the run', async (t) => {
  const pending = new Set([1, '1'])
  assert.equal(await night(t, (drain) => drain(pending)), 'alert after attempt 1')
})

test('a source that repeats a row and then fails gets its retry', async (t) => {
  const pending = new Set(range(5))
  const outcome = await night(t, (drain, attempt) => drain(pending, attempt === 1 ? breakingOff([0, 1, 1]) : undefined))
  assert.deepEqual([outcome, pending.size], ['success in attempt 2', 0])
})

test('an error that is its own cause gets its retry', async (t) => {
  const error = new Error('circular')
  error.cause = error
  assert.equal(await night(t, () => Promise.reject(error)), 'alert after attempt 2')
})
