/** Tests what the CLI says of a run that has outlasted later planned times. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatJobTable } from '../../../src/cli/output/jobs.js'
import { remedies } from '../../../src/display/remedies.js'
import type { JobStatus } from '../../../src/jobs/history/status.js'

const job = {
  key: 'sync',
  state: 'overdue',
  problem: 'overdue',
  schedule: { cron: '*/10 * * * * *', timeZone: 'UTC' },
  runs: [
    { slot: new Date(20_000), outcome: 'missed', count: 2 },
    { slot: new Date(0), outcome: 'running', attempt: 1, startedAt: new Date(0), label: 'web-1' },
  ],
} as JobStatus

test('missed times do not hide the run that causes them', () => {
  assert.match(formatJobTable([job], 36_000, null), /overdue .* running +36s +web-1/)
})

test('the remedy is a stop, because a trigger would wait for the run', () => {
  assert.deepEqual(
    remedies(job, (command) => command, 36_000),
    [['to stop', 'stop']],
  )
})
