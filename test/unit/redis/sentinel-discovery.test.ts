/** Selecting the master from the reports of several sentinels. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DEPARTED_MS, judgeContact, parsePeers, requiredReports } from '../../../src/stores/redis/sentinel/contact.js'
import {
  isSettled,
  type SentinelResult,
  selectMaster,
  UnknownMasterError,
} from '../../../src/stores/redis/sentinel/discovery.js'
import { parseMasterReport } from '../../../src/stores/redis/sentinel/report.js'

const sentinels = [1, 2, 3].map((port) => ({ host: 's', port }))
const report = (port: number, epoch: number): SentinelResult => ({
  address: { host: 'm', port },
  epoch,
  others: 2,
  quorum: 2,
  sentinels: null,
  replicas: null,
})
const timedOut = new Error('no response')
const selectPort = (...results: SentinelResult[]) => selectMaster(sentinels.slice(0, results.length), results, 'x').port

test('the highest epoch wins, even against a majority', () => {
  assert.equal(selectPort(report(1, 4), report(1, 4), report(2, 5)), 2)
  assert.equal(selectPort(report(2, 5), timedOut, report(1, 4)), 2)
})

test('within one epoch the most reported address wins, and a tie is an error', () => {
  assert.equal(selectPort(report(1, 4), report(2, 4), report(1, 4)), 1)
  assert.throws(
    () => selectPort(report(1, 4), report(2, 4), timedOut),
    /different masters \(s:1: reports m:1; s:2: reports m:2; /,
  )
})

test('at least half of the sentinels must respond', () => {
  assert.deepEqual([1, 2, 3, 4, 5].map(requiredReports), [1, 1, 2, 2, 3])
  assert.equal(selectPort(report(1, 4), timedOut), 1)
  assert.throws(() => selectPort(report(1, 4), timedOut, timedOut), /fewer than half of the sentinels/)
  assert.throws(() => selectPort(timedOut, timedOut, timedOut), /from any sentinel \(s:1: no response; s:2/)
  const unknown = new UnknownMasterError('unknown master')
  assert.throws(() => selectPort(unknown, unknown), /unknown master "x"\. Use the name/)
  assert.throws(() => selectPort(unknown, timedOut), /from any sentinel/)
})

test('discovery finishes as soon as a majority agrees', () => {
  assert.ok(isSettled([report(1, 4), 'waiting', report(1, 4)]))
  assert.ok(!isSettled([report(1, 4), 'waiting', 'waiting']))
  assert.ok(!isSettled([report(1, 4), 'waiting', report(1, 5)]))
  assert.ok(!isSettled([report(1, 4), 'waiting', timedOut]))
  assert.ok(isSettled([timedOut, timedOut, timedOut]))
})

test('parses RESP2 and RESP3 replies, and advances the epoch of a failover in progress', () => {
  const flat = ['name', 'x', 'ip', 'm', 'port', '1', 'config-epoch', '7', 'num-other-sentinels', '2', 'quorum', '2']
  const map = new Map(flat.flatMap((name, i) => (i % 2 === 0 ? [[name, flat[i + 1]] as const] : [])))
  for (const reply of [flat, map, Object.fromEntries(map)]) {
    assert.deepEqual(parseMasterReport(['m', '1'], reply), report(1, 7))
    assert.deepEqual(parseMasterReport(['m', '2'], reply), report(2, 8))
  }
  assert.equal(parseMasterReport(null, flat), null)
})

const peers = (silences: number[] | null) => silences?.map((silentMs) => ({ silentMs, hasReplied: true })) ?? null
const judge = (sentinels: number[] | null, replicas: number[] | null, quorum = 2) =>
  judgeContact([{ quorum, sentinels: peers(sentinels), replicas: peers(replicas) }])
const GONE = DEPARTED_MS

test('a sentinel counts for two seconds after it heard from half of the sentinels or from every replica', () => {
  assert.deepEqual(judge([300, 9_000], [9_000]), { kind: 'confirmed', validMs: 1_700 })
  assert.deepEqual(judge([9_000, 9_000], [100, 1_500]), { kind: 'confirmed', validMs: 500 })
  assert.deepEqual(judge([2_000, 9_000], [100, 2_000]), { kind: 'isolated', heard: 1 })
  assert.deepEqual(judge([100, 9_000, 9_000, 9_000], null), { kind: 'isolated', heard: 2 })
  assert.equal(judge(null, null).kind, 'denied')
})

test('long-silent sentinels are disregarded only if those in contact reach the quorum', () => {
  assert.equal(judge([100, 100, GONE, GONE, GONE, GONE], [100, GONE]).kind, 'departed')
  assert.equal(judge([100, 9_000, GONE, GONE], [100, GONE]).kind, 'departed')
  assert.equal(judge([GONE, GONE], [GONE], 1).kind, 'isolated')
  assert.equal(judge([100, GONE, GONE, GONE], [GONE], 3).kind, 'isolated')
})

test('a restarted sentinel is not in contact with peers that have never replied', () => {
  const entry = (silentMs: number, pendingMs: number) => ['last-ok-ping-reply', silentMs, 'last-ping-sent', pendingMs]
  const kind = (...entries: unknown[]) =>
    judgeContact([{ quorum: 2, sentinels: parsePeers(entries), replicas: null }]).kind
  assert.equal(kind(entry(300, 300), entry(300, 301)), 'isolated')
  assert.equal(kind(entry(300, 300), entry(1_100, 50)), 'confirmed')
  assert.equal(kind(['name', 'no ping times']), 'denied')
})
