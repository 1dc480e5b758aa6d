/** The start of the soak `job-health`. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { IS_SAMPLE } from '../support/host/sample.js'
import { runChild } from '../support/processes/child.js'
import { checkPresses, newPressTally } from '../support/simulation/job-press-rules.js'
import { checkJob, newTally } from '../support/simulation/job-rules.js'

const HISTORIES = IS_SAMPLE ? 50 : 200
const PRESS_HISTORIES = IS_SAMPLE ? 8 : 24

test(`in ${HISTORIES} random histories, jobs --check agrees with what happened`, async () => {
  // The hooks of the test runner would double the time.
  const soak = new URL('../../scripts/soak.js', import.meta.url)
  const { code, stdout, stderr } = await runChild(soak, ['job-health', String(HISTORIES)])
  assert.equal(code, 0, stdout + stderr)
  const { histories, failed, skips, reruns, withdrawals, ...tally } = JSON.parse(/^\{.*/m.exec(stdout)[0])
  assert.deepEqual([histories, failed], [HISTORIES, 0])
  assert.ok(skips > HISTORIES / 10, `${skips} skips`)
  assert.ok(withdrawals > HISTORIES / 10, `${withdrawals} withdrawals`)
  assert.ok(reruns > 0, 'no time came during a rerun')
  assert.ok(
    Object.values(tally).every((count) => count > HISTORIES / 4),
    JSON.stringify(tally),
  )
})

test('seed 901 has the stated limit of changing an expression, and nothing else', async () => {
  const violations = await checkJob(901, newTally(), { isStrict: true })
  assert.ok(violations.length > 0 && violations.every((each) => each.startsWith('silent: 00:20:00')), violations.join())
  assert.deepEqual(await checkJob(901), [])
})

test('a replica whose clock is hours ahead does not report a withdrawn trigger', async () => {
  assert.deepEqual(await checkJob(303), [])
})

test('a run that a shutdown has interrupted is reported truthfully', async () => {
  for (const seed of [424, 614, 674, 677]) assert.deepEqual(await checkJob(seed), [])
})

test(`in ${PRESS_HISTORIES} histories, no Rerun is offered for a time that has succeeded, or repeats one`, async () => {
  const tally = newPressTally()
  for (let seed = 101; seed <= 100 + PRESS_HISTORIES; seed++) assert.deepEqual(await checkPresses(seed, tally), [])
  const { redoneElsewhere, ...counts } = tally
  assert.ok(
    Object.values(counts).every((count) => count > (10 * PRESS_HISTORIES) / 24),
    JSON.stringify(counts),
  )
})
