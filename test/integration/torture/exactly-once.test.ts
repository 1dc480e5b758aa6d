/** Short runs of the soaks `exactly-once` and `exactly-once-each`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { KINDS, MAIN_KINDS } from '../../../lab/soak/exactly-once/plan.js'
import { stepTrial, stepViolations } from '../../../lab/soak/exactly-once/step-trial.js'
import { trial, violations } from '../../../lab/soak/exactly-once/trial.js'
import { previous } from '../../compat/versions.js'

test('under faults around the commit, once() has one effect for each planned time, and write() repeats', async () => {
  const trials = [
    trial('PostgreSQL', ['driver', 'Kysely'], KINDS.length, '1'),
    trial('MariaDB', ['Drizzle'], KINDS.length, '1'),
  ]
  const outcomes = (await Promise.all(trials)).flat()
  assert.deepEqual(violations(outcomes), [])

  const times = outcomes.flatMap(({ job, times }) => (job.method === 'once' ? times : []))
  const faults = times.flatMap(({ faults }) => faults)
  assert.ok(faults.length >= 3 * KINDS.length)
  assert.deepEqual(new Set(faults.map(({ kind }) => kind)), new Set(KINDS))
  assert.deepEqual(new Set(times.map(({ effects }) => effects)), new Set([1]))

  // The control: the check fails if once() does what write() did.
  const disguised = outcomes.map((outcome) => ({ ...outcome, job: { ...outcome.job, method: 'once' } }))
  assert.match(violations(disguised).join('\n'), /-once at .*: [2-9] effects/)
})

test('under faults and beside the last release, each step of each() commits once, and none late', async () => {
  const settings = { clients: ['driver', 'Drizzle'], faults: 2 * MAIN_KINDS.length, seed: '1', release: previous.root }
  const outcomes = (await Promise.all(['PostgreSQL', 'MariaDB'].map((each) => stepTrial(each, settings)))).flat()
  assert.deepEqual(stepViolations(outcomes), [])
  const struck = outcomes.flatMap(({ times }) => times.flatMap(({ faults }) => faults))
  assert.deepEqual(new Set(struck.map(({ kind }) => kind)), new Set(KINDS))

  // The controls: the checks notice a missing row, and a further one that has an old token.
  const [first] = outcomes
  const withRows = (rows) => stepViolations([{ ...first, rows }]).join('\n')
  assert.match(withRows(first.rows.slice(1)), /step \d+ has 0 rows/)
  assert.match(withRows([...first.rows, { ...first.rows[0], fence: 0n }]), /after the advance\(\).*has 2 rows/s)
})
