/** The parts of the heartbeat thread, on one thread and in virtual time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { decodeError, encodeError } from '../../../src/connect/thread/errors.js'
import { Calls } from '../../../src/connect/thread/worker/calls.js'
import { Keeper } from '../../../src/connect/thread/worker/keeper.js'
import { dispatcherFor } from '../../../src/core/dispatcher.js'
import { StoreError, StoreUnsafeError } from '../../../src/index.js'
import { sleep } from '../../../src/runtime/environment.js'
import { isPermanent, markPermanent } from '../../../src/util/permanent-error.js'
import { hadStaleConnection, markStaleConnection } from '../../../src/util/stale-connection.js'
import { plainClaim } from '../../support/core/claims.js'
import { fixture, settling } from '../../support/core/fixture.js'

delete process.env.HOLDFAST_TTL_WARNINGS

const POLICY = { driftRatio: 0.01, marginMs: 2, renewEveryMs: 300, callTimeoutMs: 200, heartbeat: true }

/** The worker's side, on a store whose renewals take `latencyMs`. */
function worker(latencyMs: number, members = {}) {
  const env = virtualEnvironment(1)
  const log: string[] = []
  const reports = []
  const store = {
    name: 'slow',
    traits: { ttlMaxMs: 60_000 },
    async renew({ fence, ttlMs }) {
      await sleep(env.clock, latencyMs)
      log.push('renewed')
      return { kind: 'renewed', fence, ttlMs }
    },
    release: async () => log.push('released'),
    ...members,
  }
  const keeper = new Keeper(store, env, (report) => reports.push(report))
  const keep = (owner: string) => {
    const grant = { sentAt: env.clock.now(), receivedAt: env.clock.now(), ttlMs: 1_000 }
    const held = { key: { namespace: 'n', name: owner }, owner, ttlMs: 1_000, lockDelayMs: 0, fence: 1n }
    keeper.execute({ type: 'keep', held, policy: POLICY, grant })
  }
  const calls = new Calls(store, env.clock, keeper, (report) => reports.push(report))
  const reported = (type: string) => reports.filter((report) => report.type === type)
  return { env, log, keeper, keep, calls, reported }
}

test('an error keeps its class, effect, causes and permanence', () => {
  const cause = Object.assign(new Error('refused'), { code: 'ECONNREFUSED', socket: { end() {} } })
  cause.cause = cause
  const sent = markPermanent(new StoreError('failed', 'released', { cause, errors: [new StoreUnsafeError('unsafe')] }))
  const error = decodeError(structuredClone(encodeError(sent)))
  assert.ok(error instanceof StoreError && isPermanent(error) && error.errors[0] instanceof StoreUnsafeError)
  assert.deepEqual(
    [error.name, error.message, error.stack, error.effect, error.cause.code, error.errors[0].code],
    ['StoreError', 'failed', sent.stack, 'released', 'ECONNREFUSED', 'ERR_LEASE_UNSAFE'],
  )
  assert.equal(isPermanent(error.cause), false)
  assert.equal(hadStaleConnection(error), false)
  assert.ok(hadStaleConnection(decodeError(structuredClone(encodeError(markStaleConnection(sent))))))
})

test('a release follows the renewal in flight, unless it is cancelled first', async () => {
  const { env, log, keeper, keep, calls } = worker(50)
  keep('a')
  await env.advance(320)
  keeper.execute({ type: 'stop', owner: 'a' })
  const release = (id: number) => calls.call(id, { method: 'release', args: [{ owner: 'a' }], options: {} })
  const cancelled = release(1)
  calls.cancel(1)
  await assert.rejects(cancelled, { effect: 'none' })
  await env.runUntil(release(2))
  keeper.execute({ type: 'dispose', owner: 'a' })
  assert.deepEqual([log, env.clock.pendingTimers], [['renewed', 'released'], 0])
})

for (const how of ['waited for', 'cancelled', 'released'])
  test(`a grant that arrives for a call that is ${how} is renewed only if it can become a lease`, async () => {
    const { env, log, calls } = worker(0, {
      acquire: ({ ttlMs }) => sleep(env.clock, 100).then(() => ({ kind: 'granted', fence: 1n, ttlMs })),
    })
    const claim = plainClaim('a')
    void calls.call(1, { method: 'acquire', args: [claim], options: {}, grantPolicy: POLICY })
    if (how === 'cancelled') calls.cancel(1)
    if (how === 'released') await calls.call(2, { method: 'release', args: [claim], options: {} })
    await env.advance(5_000)
    assert.equal(log.includes('renewed'), how === 'waited for')
  })

test('the store receives the same claim again after an unknown outcome, and the call options', async () => {
  const seen = []
  const { calls } = worker(0, {
    async acquire(claim, { timeoutMs }) {
      if (seen.push({ claim, timeoutMs }) === 1) throw new StoreError('no reply', 'unknown')
      return { kind: 'held', queued: true }
    },
  })
  const acquire = (id: number) =>
    calls.call(id, { method: 'acquire', args: [{ owner: 'a' }], options: { timeoutMs: 7 } })
  await assert.rejects(acquire(1))
  await acquire(2)
  await acquire(3)
  const isFirst = seen.map(({ claim }) => claim === seen[0].claim)
  assert.deepEqual([isFirst, seen[0].timeoutMs], [[true, true, false], 7])
})

test('the worker reports queued renewals and a slow heartbeat', async () => {
  const { env, keeper, keep, reported } = worker(120, { tuning: { maxRenewals: 1 } })
  keep('a')
  keep('b')
  keep('c')
  await env.advance(5_000)
  assert.deepEqual(reported('lost'), [])
  assert.equal(reported('warning')[0]?.warning.code, 'HOLDFAST_SLOW_HEARTBEAT')
  for (const owner of ['a', 'b', 'c']) keeper.execute({ type: 'stop', owner })
  keeper.reportBacklog()
  const backlog = reported('backlog').map(({ hasBacklog }) => hasBacklog)
  assert.deepEqual([backlog[0], backlog.at(-1)], [true, false])
})

test('acquisitions wait while renewals are queued on the thread, with a warning if that lasts', async () => {
  const codes: string[] = []
  const { env, store, leases, end } = fixture({ onWarning: ({ code }) => codes.push(code) })
  const dispatcher = dispatcherFor(store, env.clock)
  dispatcher.setRemoteBacklog(true)
  const run = settling(leases.run('k', () => {}))
  await env.advance(11_000)
  dispatcher.setRemoteBacklog(true)
  await env.advance(1)
  assert.deepEqual([run.state, codes], ['pending', ['HOLDFAST_RENEWAL_OVERLOAD']])
  dispatcher.setRemoteBacklog(false)
  await env.advance(100)
  assert.equal(run.state, 'resolved')
  await end()
})

const HELD = { key: { namespace: 'n', name: 'a' }, owner: 'a', ttlMs: 1_000, lockDelayMs: 0, fence: 1n }
const GRANT = { sentAt: 0, receivedAt: 0, ttlMs: 1_000 }
const read = (heartbeat: boolean) => ({ type: 'keep', held: HELD, policy: { ...POLICY, heartbeat }, grant: GRANT })

test('a grant that is read without a heartbeat expires one TTL after its last renewal was requested', async () => {
  const { env, keeper, reported } = worker(100)
  keeper.keepUnread(HELD, POLICY, GRANT)
  await env.advance(450)
  keeper.execute(read(false))
  await env.advance(reported('renewed')[0].deadline - env.clock.now() + 1)
  assert.deepEqual([reported('renewed').length, reported('lost')[0]?.reason], [1, 'expired'])
})

test('a grant that was lost before it was read is reported again, and not renewed', async () => {
  const { env, keeper, reported } = worker(0, { renew: async () => ({ kind: 'lost', reason: 'revoked' }) })
  keeper.keepUnread(HELD, POLICY, GRANT)
  await env.advance(450)
  keeper.execute(read(true))
  assert.deepEqual(
    reported('lost').map(({ isUnread }) => isUnread),
    [true, false],
  )
})

test('a release ends the renewals of an unread grant, even one that was granted twice', async () => {
  const { env, log, keeper, calls } = worker(0)
  keeper.keepUnread(HELD, POLICY, GRANT)
  keeper.keepUnread(HELD, POLICY, GRANT)
  await calls.call(1, { method: 'release', args: [HELD], options: {} })
  await env.advance(2_000)
  assert.deepEqual(log, ['released'])
})

test('a late limit ends a part on time, and with it the group, whenever the parts join', async () => {
  for (const order of ['a b limit', 'a limit b', 'b limit a']) {
    const { env, keeper, keep, reported } = worker(0)
    for (const owner of ['a', 'b']) keep(owner)
    await env.advance(200)
    for (const owner of order.split(' ')) {
      const isLimit = owner === 'limit'
      keeper.execute(isLimit ? { type: 'set-max-hold', owner: 'a', until: 250 } : { type: 'join', owner, group: 'g' })
      if (isLimit) await env.advance(150)
    }
    assert.deepEqual(
      reported('lost').map(({ owner }) => owner),
      ['a', 'b'],
      order,
    )
  }
})
