/** A store can give an error a short form for warnings. No finished message is rewritten. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeError, encodeError } from '../../../src/connect/thread/errors.js'
import { createLeases, StoreError } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { missingGrantsError } from '../../../src/stores/postgres/missing-grants.js'
import { noMajorityError } from '../../../src/stores/quorum/votes.js'
import { createFleet, MINUTE } from '../../support/simulation/fleet.js'

const SQL = 'Ask an administrator to run: grant usage on schema s to app;'
const denied = () => missingGrantsError('db1: permission denied', SQL, undefined)
const quorum = () =>
  noMajorityError(
    [
      [{ location: 'db1' }, denied()],
      [{ location: 'db2' }, new StoreError('connection refused', 'none')],
    ],
    2,
  )

for (const [name, create, expected] of [
  ['an error', denied],
  ['a wrapped error', () => new StoreError(denied().message, 'unknown', { cause: denied() })],
  ['an error from the heartbeat thread', () => decodeError(structuredClone(encodeError(denied())))],
  ["a quorum's error", quorum, /db1: permission denied.*db2: connection refused/],
])
  test(`${name} about missing grants gives all jobs one short warning, and keeps its SQL`, async () => {
    const fleet = createFleet('2030-01-01T00:00:30Z')
    fleet.intercept = () => Promise.reject(create())
    const { schedule, leases } = fleet.replica()
    for (const key of ['a', 'b']) schedule({ cron: '* * * * *' }, undefined, key)
    await fleet.env.advance(MINUTE)
    assert.deepEqual([...new Set(fleet.warnings.slice(1))], ['HOLDFAST_STORE_FAILING'])
    for (const message of fleet.messages) {
      assert.match(message, expected ?? /db1: permission denied/)
      assert.match(message, /"holdfast schema --store URL"/)
      assert.doesNotMatch(message, /grant usage/)
    }
    await assert.rejects(fleet.env.runUntil(leases.tryAcquire('key')), /grant usage on schema s/)
  })

test("a key that resembles PostgreSQL's remedy appears in a warning unchanged", async () => {
  const messages = []
  await using leases = createLeases(memoryStore(), { onWarning: ({ message }) => messages.push(message) })
  await new Promise((resolve) => leases.elect(SQL, () => setImmediate(resolve) && assert.fail('broken')))
  assert.ok(messages[0].includes(SQL), messages[0])
})
