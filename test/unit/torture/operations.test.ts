import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Operations } from '../../../lab/torture/operations.js'

test('an exported failed renewal has the number of its lease, and that of an internal lease is left out', () => {
  const operations = new Operations(1_000)
  const acquire = (key, fence, from) =>
    operations.acquired({ worker: 0, key, fence, isShared: !fence, requestedAt: from, from, until: from + 900 }, false)
  const failRenewal = (key, fence, at) => operations.onEvent(0, { type: 'renewal-failed', key, fence, at })
  acquire('read', null, 0)
  acquire('read', null, 10)
  acquire('write', 5n, 20)
  failRenewal('read', 0n, 1_100)
  failRenewal('write', 5n, 1_200)
  failRenewal('write', 6n, 1_300)
  failRenewal('internal', 7n, 1_400)
  const lines = operations.toLines({ startedAt: 0, cycles: [], waivers: [] }).trimEnd().split('\n')
  assert.deepEqual(
    lines.map((line) => JSON.parse(line)).map(({ f, lease, token }) => `${f} ${lease} ${token}`),
    ['acquire 1 null', 'acquire 2 null', 'acquire 3 5', 'renew 2 null', 'renew 3 5'],
  )
})
