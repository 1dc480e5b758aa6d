/** What the pages say about a failure without a message, and about a run that an operator has asked to stop. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { formatHistory } from '../../../src/cli/output/jobs.js'
import { fetchDashboard } from '../../../src/dashboard/index.js'
import { createLeases, StoreError } from '../../../src/index.js'
import { createFleet, MINUTE, SECOND } from '../../support/simulation/fleet.js'

/** The job starts after 10 s. */
function setUp(t, work, options = {}) {
  const fleet = createFleet('2030-01-01T00:59:50Z')
  fleet.replica({ label: 'web-1' }).schedule({ cron: '0 * * * *', onError() {}, ...options }, work)
  const leases = createLeases(fleet.server.connect(), { environment: fleet.env })
  t.after(() => leases.close())
  const get = async (query: string) =>
    (await fetchDashboard(leases, { canRead: () => true })(new Request(`http://localhost/${query}`))).text()
  /** The list, the job's page, and `holdfast history`. */
  const views = async () => {
    await fleet.env.advance(3 * MINUTE)
    const job = await leases.history('job', { details: true })
    return { list: await get(''), page: await get('?job=job'), cli: formatHistory(job, [], fleet.now(), null) }
  }
  const stop = async () => {
    await fleet.env.advance(20 * SECOND)
    await fleet.env.runUntil(leases.stopJob('job', { by: 'ada' }))
  }
  return { fleet, views, stop }
}

const fail = () => Promise.reject(new Error('no key'))

test('a missing message is blamed on recordErrors only if the run had it off', async (t) => {
  for (const text of Object.values(await setUp(t, fail).views())) assert.match(text, /without recordErrors/)
  const { fleet, views } = setUp(t, fail, { recordErrors: true })
  fleet.intercept = ({ name }) => name.endsWith('archive') && Promise.reject(new StoreError('refused', 'none'))
  for (const text of Object.values(await views())) {
    assert.match(text, /no message is stored/i)
    assert.doesNotMatch(text, /recordErrors/)
  }
})

test('a run that was stopped is shown as stopped, without a stack trace', async (t) => {
  const work = ({ signal }) => once(signal, 'abort').then(() => signal.throwIfAborted())
  const { views, stop } = setUp(t, work, { recordErrors: true })
  await stop()
  const { list, page, cli } = await views()
  for (const text of [list, page, cli]) {
    assert.match(text, /last run, on web-1, was stopped by ada/)
    assert.doesNotMatch(text, /\.[jt]s:\d+/)
  }
  for (const text of [list, page]) {
    assert.match(text, /class="badge warn">Stopped</)
    assert.doesNotMatch(text, /fail/i)
  }
})

test('a run that succeeds despite a request to stop has a note, and the next run has none', async (t) => {
  const { fleet, views, stop } = setUp(t, (_lease, _run, self) => self.sleep(MINUTE))
  await stop()
  const note = /ada asked to stop it, but it ran to its end/g
  const { page, cli } = await views()
  assert.deepEqual([page.match(note)?.length, cli.match(note)?.length], [2, 1], 'a notice, and the row of the run')
  await fleet.env.advance(60 * MINUTE)
  assert.deepEqual(
    (await fleet.history()).runs.map(({ outcome, stopAskedBy }) => [outcome, stopAskedBy]),
    [
      ['succeeded', undefined],
      ['succeeded', 'ada'],
    ],
  )
})
