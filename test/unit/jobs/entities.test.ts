/** The warnings about calling `once()` for every order or webhook. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { JOBS } from '../../../src/jobs/shared.js'
import { testLeases } from '../../../src/verification/testing/index.js'

const work = () => {}

function setup(t) {
  const warnings: string[] = []
  const clock = testLeases({ onWarning: ({ code, message }) => warnings.push(`${code} ${message}`) })
  t.after(() => clock.close())
  return { leases: clock.leases, advance: clock.advance, warnings }
}

test('histories for 2,000 new keys warn, but schedules, repeated keys and explicit choices do not count', async (t) => {
  const { leases, advance, warnings } = setup(t)
  const deliver = (id: unknown, options = {}) => leases.once(`webhook:${id}`, { slot: 'handled', ...options }, work)
  // Real calls would take seconds.
  for (let id = 2; id < 2_000; id++) leases[JOBS].onceWarnings.noteNewHistory('earlier', leases[JOBS].clock.now())
  await deliver(1)
  await deliver(1, { slot: 'again' })
  await deliver('wanted', { history: true })
  await deliver('watched', { overdueAfterMs: 60_000 })
  await deliver('plain', { history: false })
  let runs = 0
  schedule(leases, 'job', { cron: '* * * * * *' }, () => runs++)
  await advance(2_000)
  assert.ok(runs > 0)
  assert.deepEqual(warnings, [])
  await deliver(2_000)
  assert.match(warnings.join('\n'), /^HOLDFAST_MANY_HISTORIES .*2000 new keys.*"webhook:2000".*history: false.*$/)
})

test('1,500 new histories a day cause no warning', (t) => {
  const { leases, warnings } = setup(t)
  for (let id = 0; id < 3_000; id++) leases[JOBS].onceWarnings.noteNewHistory(`${id}`, (id * 86_400_000) / 1_500)
  assert.deepEqual(warnings, [])
})
