/** The names of those who resume a job or withdraw its triggers, in a record that both versions read and write. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { OPERATOR_API } from '../../src/jobs/operator-api.js'
import { MINUTE } from '../support/simulation/fleet.js'
import { mixedFleet } from './mixed-fleet.js'
import { current, previous } from './versions.js'

async function setUp() {
  const { fleet, upgrade } = await mixedFleet(current)
  const { leases } = fleet.replica({ label: 'laptop' })
  await upgrade(previous)
  const old = fleet.replica({ hasSteadyWall: false })
  old.schedule({ cron: '@hourly' })
  await fleet.env.advance(MINUTE)
  return { fleet, leases, old: old.leases, api: leases[OPERATOR_API], wait: (work) => fleet.env.runUntil(work) }
}

test(`${previous.name} obeys and changes a record that has the names`, async () => {
  const { fleet, leases, old, api, wait } = await setUp()
  const blocker = await wait(leases.acquire('job'))
  await wait(leases.pauseJob('job'))
  await wait(leases.triggerJob('job'))
  await wait(api.resume({ key: 'job', by: 'bob' }))
  await wait(leases.stopJob('job', { by: 'cleo', cancelTriggers: true }))
  await wait(blocker.release())
  const { resume, withdrawal } = await wait(api.control('job'))
  assert.deepEqual([resume.by, withdrawal.by], ['bob', 'cleo'])
  await fleet.until('2030-01-01T01:01Z')
  assert.deepEqual([fleet.started(), fleet.warnings], [['2030-01-01T01:00'], []])
  assert.deepEqual(await wait(old.history('job')), await wait(leases.history('job')))
  await wait(old.pauseJob('job'))
  await wait(old.resumeJob('job'))
  const later = await wait(api.control('job'))
  assert.deepEqual([later.resume.by, later.withdrawal.by], ['replica 2', 'cleo'])
})

test(`a record that is full of the longest names can still be written, and ${previous.name} opens it`, async () => {
  const { fleet, leases, old, api, wait } = await setUp()
  const by = 'я'.repeat(64)
  const lengths = []
  fleet.intercept = ({ method, args }) => void (method === 'writeRecord' && lengths.push(args[1].value.length))
  await wait(leases.acquire('job'))
  for (let count = 0; count < 8; count++) await wait(leases.triggerJob('job', { by }))
  await wait(leases.stopJob('job', { by, cancelTriggers: true }))
  for (let count = 0; count < 4; count++) {
    await wait(leases.pauseJob('job', { by, forMs: MINUTE, reason: '\x7f'.repeat(256) }))
    assert.equal(await wait(api.resume({ key: 'job', by })), true)
  }
  assert.ok(Math.max(...lengths) > 7_000 && Math.max(...lengths) <= 8_192, String(lengths))
  assert.equal((await wait(old.history('job'))).state, 'new')
})
