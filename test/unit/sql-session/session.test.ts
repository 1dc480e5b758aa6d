/** The parts shared by the PostgreSQL and MySQL stores, without a server. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { systemEnvironment } from '../../../src/index.js'
import { restartGrace } from '../../../src/stores/shared/restart-grace.js'
import { Batcher } from '../../../src/stores/sql-session/batcher.js'
import { HeldLock, HeldLocks } from '../../../src/stores/sql-session/held-locks.js'
import type { Session } from '../../../src/stores/sql-session/session.js'
import { StatementQueue } from '../../../src/stores/sql-session/statement-queue.js'
import { plainClaim } from '../../support/core/claims.js'

for (const count of [255, 256, 1_000])
  test(`a request queued behind ${count} cancelled ones is sent`, async () => {
    const sent: string[] = []
    const batcher = new Batcher<string, string>(
      async (requests) => {
        sent.push(...requests)
        return requests
      },
      (start) => start(),
    )
    void batcher.submit('first')
    for (let index = 0; index < count; index++) {
      const controller = new AbortController()
      batcher.submit('cancelled', controller.signal).catch(() => {})
      controller.abort()
    }
    void batcher.submit('live')
    await new Promise(setImmediate)
    assert.deepEqual(sent, ['first', 'live'])
  })

test('expressions share a statement, which neither a long batch nor a backlog can keep waiting', () => {
  const queue = new StatementQueue()
  const add = (text: string, isContinuation: boolean, order?: number) => {
    const statement = { text, ...(order !== undefined && { expression: { order } }) }
    queue.add({ statement, stallMs: 0, resolve() {}, reject() {} }, isContinuation)
  }
  const take = () => queue.take().map(({ statement }) => statement.text)
  for (const text of ['a', 'b', 'c', 'd']) add(text, true)
  for (const text of ['x', 'y']) add(text, false)
  add('release', false, 1)
  queue.addBatch(() => add('renew', true, 0), { isExpression: true })
  assert.deepEqual([take(), take(), take(), take()], [['a'], ['b'], ['c'], ['renew', 'release']])
  add('renew', false, 0)
  assert.deepEqual([take(), take(), take(), take(), take()], [['d'], ['x'], ['renew'], ['y'], []])
})

/** Returns the first 200 statements of a connection on which every kind of request returns with its reply. */
function saturate(kinds) {
  const queue = new StatementQueue()
  const submit = (text: string) => {
    const statement = { text, ...(kinds[text].isExpression && { expression: { order: 0 } }) }
    queue.addBatch(() => queue.add({ statement, stallMs: 0, resolve() {}, reject() {} }, true), kinds[text])
  }
  Object.keys(kinds).forEach(submit)
  return Array.from({ length: 200 }, () => {
    const [{ statement }] = queue.take()
    submit(statement.text)
    return statement.text
  })
}

test('on a saturated connection, urgent batches wait least, and releases leave room for the others', () => {
  const sent = saturate({ release: { isExpression: true }, acquire: {}, turn: {}, join: {}, write: { isUrgent: true } })
  const longestWait = (text: string) =>
    Math.max(
      ...sent
        .map((each) => (each === text ? '|' : '.'))
        .join('')
        .split('|')
        .map((gap) => gap.length),
    )
  for (const [text, limit] of Object.entries({ release: 3, write: 5, acquire: 7, turn: 7, join: 7 }))
    assert.ok(longestWait(text) <= limit, `${text} waited for ${longestWait(text)} statements`)
})

test('the expressions follow the batch that prepares for them', () => {
  const sent = saturate({ test: { precedesExpression: true }, acquire: { isExpression: true }, read: {}, write: {} })
  assert.deepEqual(new Set(sent.filter((_, index) => sent[index - 1] === 'test')), new Set(['acquire']))
})

test('steady renewals alternate with other batches', () => {
  for (const others of [{ acquire: {} }, { read: { isUrgent: true }, write: { isUrgent: true } }]) {
    const sent = saturate({ renew: { isExpression: true, isUrgent: true }, ...others })
    assert.ok(sent.every((text, index) => (text === 'renew') === (index % 2 === 0)))
  }
})

test('a server of unknown age gets the whole restart grace period', () => {
  assert.equal(restartGrace(Number.NaN, 'started', 0, { trustRestart: false, maxTtlMs: 1_000 }).readyAt, 2_020)
})

test("checking or ending a session does not visit other sessions' leases", () => {
  const { clock } = systemEnvironment()
  const heldLocks = new HeldLocks(clock, () => {})
  const [busy, idle] = [{ addRef() {} }, { addRef() {} }] as unknown as [Session, Session]
  const held = new HeldLock(plainClaim('owner', { ttlMs: 600_000 }), { id: '1', queueId: '' }, busy, clock.now())
  let reads = 0
  const counted = new Proxy(held, {
    get(target, name) {
      reads++
      return Reflect.get(target, name)
    },
  })
  heldLocks.add(counted)
  reads = 0
  assert.equal(heldLocks.hasLiveLease(idle), false)
  heldLocks.loseAll(idle)
  assert.equal(reads, 0)

  assert.equal(heldLocks.hasLiveLease(busy), false, 'not granted yet')
  heldLocks.grant(counted, 1n)
  assert.equal(heldLocks.hasLiveLease(busy), true)
  held.until = clock.now()
  assert.equal(heldLocks.hasLiveLease(busy), false, 'expired')
  heldLocks.extend(counted, clock.now() + 600_000)
  assert.equal(heldLocks.hasLiveLease(busy), true, 'renewed by a late reply')
})
