/** A short run of the soak `exactly-once`, in which each job meets each kind of fault. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { KINDS } from '../../../scripts/soak/exactly-once/plan.js'
import { trial, violations } from '../../../scripts/soak/exactly-once/trial.js'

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
