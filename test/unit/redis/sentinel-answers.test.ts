/** What several sentinels say, taken together. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  isSettled,
  parseMasterReport,
  requiredReports,
  type SentinelResult,
  selectMaster,
  UnknownMasterError,
} from '../../../src/stores/redis/sentinel/discovery.js'

const sentinels = [1, 2, 3].map((port) => ({ host: 's', port }))
const named = (port: number, epoch: number): SentinelResult => ({ address: { host: 'm', port }, epoch, others: 2 })
const silent = new Error('no answer')
const judged = (...said: SentinelResult[]) => selectMaster(sentinels.slice(0, said.length), said, 'x').port

test('the highest epoch decides, however many are behind', () => {
  assert.equal(judged(named(1, 4), named(1, 4), named(2, 5)), 2)
  assert.equal(judged(named(2, 5), silent, named(1, 4)), 2)
})

test('of one epoch, the address that more of them name; a tie is no answer', () => {
  assert.equal(judged(named(1, 4), named(2, 4), named(1, 4)), 1)
  assert.throws(
    () => judged(named(1, 4), named(2, 4), silent),
    /name different masters \(s:1: names m:1; s:2: names m:2; /,
  )
})

test('at least half must answer', () => {
  assert.deepEqual([1, 2, 3, 4, 5].map(requiredReports), [1, 1, 2, 2, 3])
  assert.equal(judged(named(1, 4), silent), 1)
  assert.throws(
    () => judged(named(1, 4), silent, silent),
    /fewer than half of its sentinels name the master, so it may have/,
  )
  assert.throws(() => judged(silent, silent, silent), /none of its sentinels names the master \(s:1: no answer; s:2/)
  const unknown = new UnknownMasterError('knows no master')
  assert.throws(() => judged(unknown, unknown), /its sentinels know no master named "x"; give the name/)
  assert.throws(() => judged(unknown, silent), /none of its sentinels names the master/)
})

test('nobody is waited for once more than half say the same', () => {
  assert.ok(isSettled([named(1, 4), 'waiting', named(1, 4)]))
  assert.ok(!isSettled([named(1, 4), 'waiting', 'waiting']))
  assert.ok(!isSettled([named(1, 4), 'waiting', named(1, 5)]))
  assert.ok(!isSettled([named(1, 4), 'waiting', silent]))
  assert.ok(isSettled([silent, silent, silent]))
})

test('answers of every protocol version; who carries a failover out is ahead of its own epoch', () => {
  const flat = ['name', 'x', 'ip', 'm', 'port', '1', 'config-epoch', '7', 'num-other-sentinels', '2']
  const map = new Map(flat.flatMap((name, i) => (i % 2 === 0 ? [[name, flat[i + 1]] as const] : [])))
  for (const reply of [flat, map, Object.fromEntries(map)]) {
    assert.deepEqual(parseMasterReport(['m', '1'], reply), named(1, 7))
    assert.deepEqual(parseMasterReport(['m', '2'], reply), named(2, 8))
  }
  assert.equal(parseMasterReport(null, flat), null)
})
