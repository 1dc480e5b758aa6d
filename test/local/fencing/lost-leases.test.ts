/** When a guard counts a lease as lost. `integration/fencing/contract.test.ts` covers each kind of guard. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { checkFence, fencedFrom, fileGuard, objectGuard, sqliteGuard } from '../../../src/fencing/index.js'
import { createLeases } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { createFleet } from '../../support/simulation/fleet.js'
import { openDatabase } from '../../support/sqlite/database.js'

const LOST = { name: 'LeaseLostError' }
const STALE = { name: 'StaleFenceError' }

function setUp(t) {
  const kit = testLeases({ onWarning() {} })
  t.after(kit.close)
  const database = openDatabase()
  database.exec('CREATE TABLE payments (id INTEGER)')
  const guard = sqliteGuard(database)
  const pay = (lease, step = () => {}) =>
    guard.write(lease, () => {
      database.exec('INSERT INTO payments VALUES (1)')
      step()
    })
  const payments = () => database.prepare('SELECT count(*) AS n FROM payments').get().n
  const run = ({ sql, params }) => database.prepare(sql).all(...params)
  return { ...kit, database, guard, pay, payments, check: (lease) => checkFence(lease, { dialect: 'sqlite', run }) }
}

/** Leases whose clock can jump in synchronous code, as it does when the process pauses. */
function pausable(t, hasPaused = () => false) {
  const real = systemEnvironment()
  let pausedMs = 0
  const clock = { now: () => real.clock.now() + (hasPaused() ? 60_000 : pausedMs), wall: () => real.clock.wall() }
  const environment = { ...real, clock: { ...clock, timer: (...args) => real.clock.timer(...args) } }
  const leases = createLeases(memoryStore(), { ttlMs: 60_000, environment, onWarning() {} })
  t.after(() => leases.close())
  const pause = () => {
    pausedMs += 60_000
  }
  return { leases, pause }
}

const KINDS = {
  'a lease': (leases) => leases.acquire('k'),
  'a write lease': (leases) => leases.readWrite('k').write.acquire(),
  'a group': (leases) => leases.acquireAll(['a', 'k']),
  'several permits': (leases) => leases.semaphore('k', { limit: 2 }).acquireMany(2),
}

for (const [kind, acquire] of Object.entries(KINDS)) {
  test(`${kind} is refused once lost, before the callback, and also by checkFence()`, async (t) => {
    const { leases, runUntil, disconnect, advance, guard, check } = setUp(t)
    const held = await runUntil(acquire(leases))
    guard.advance(held)
    disconnect()
    await advance(60_000)
    assert.throws(() => guard.write(held, () => assert.fail('the callback ran')), LOST)
    await assert.rejects(check(held), LOST)
  })

  test(`${kind} can write during close(), until its deadline`, async (t) => {
    const { leases, runUntil, advance, pay, payments } = setUp(t)
    const held = await runUntil(acquire(leases))
    const { signal } = held
    void leases.close()
    await advance(1)
    assert.equal(signal.reason.reason, 'closed')
    pay(held)
    await advance(60_000)
    assert.throws(() => pay(held), LOST)
    assert.equal(payments(), 1)
  })
}

test('a lost group is stale if any of its keys has been overtaken', async (t) => {
  const { leases, lose, guard, pay, check } = setUp(t)
  const group = await leases.acquireAll(['a', 'b'])
  pay(group)
  await lose('a')
  guard.advance({ key: 'b', fence: group.get('b').fence + 1n })
  assert.throws(() => pay(group), STALE)
  await assert.rejects(check(group), STALE)
})

test('a lost reader is refused, even if a higher token is stored', async (t) => {
  const { leases, runUntil, disconnect, advance, guard } = setUp(t)
  const reader = await runUntil(leases.readWrite('k', { fencedReads: true }).read.acquire())
  guard.advance({ key: 'k', fence: reader.readFence + 1n })
  guard.advance(reader)
  disconnect()
  await advance(60_000)
  assert.throws(() => guard.advance(reader), LOST)
})

test('a SQLite write is rolled back if the lease expires in its callback', async (t) => {
  const [{ pay, payments }, { leases, pause }] = [setUp(t), pausable(t)]
  const lease = await leases.acquire('k')
  assert.throws(() => pay(lease, pause), { ...LOST, reason: 'expired' })
  assert.equal(payments(), 0)
})

test('a file is replaced if and only if its write resolves, wherever the lease expires', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-lost-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const path = join(directory, 'report')
  const guard = fileGuard(openDatabase(), path)
  const { leases, pause } = pausable(t)
  const first = await leases.acquire('k')
  await guard.write(first, 'old')
  const writing = guard.write(first, 'lost')
  pause()
  await assert.rejects(writing, LOST)
  assert.deepEqual([readFileSync(path, 'utf8'), readdirSync(directory)], ['old', ['report']])

  const next = pausable(t, () => !existsSync(path) || readFileSync(path, 'utf8') === 'new')
  const second = await next.leases.acquire('k')
  await fileGuard(openDatabase(), path).write(second, 'new')
  assert.equal(second.held, false)
})

test("an object's upload is kept if the lease is lost while a request to publish it can still succeed", async (t) => {
  const { leases, lose } = setUp(t)
  const stored = new Map()
  let versions = 0
  let delayed: (() => boolean) | undefined
  let delays = false
  const objects = {
    get: async (name) => stored.get(name) ?? null,
    delete: async (name) => void stored.delete(name),
    async put(name, body, version) {
      const apply = () =>
        (stored.get(name)?.version ?? null) === version &&
        !!stored.set(name, { body: Buffer.from(body), version: String(++versions) })
      if (name !== 'report' || !delays || delayed) return apply()
      delayed = apply
      await lose('k')
      return false
    },
  }
  const guard = objectGuard(objects, 'report')
  const lease = await leases.acquire('k')
  await guard.write(lease, 'old')
  delays = true
  await guard.write(lease, 'new')
  delayed()
  assert.equal(String(await guard.read()), 'new')
})

const JOBS = {
  'its own lease': (_leases, lease, work) => work(lease),
  'an inner lease': (leases, _lease, work) => leases.run('account', work),
  'an inner write lease': (leases, _lease, work) => leases.readWrite('account').write.run(work),
}

for (const [name, enter] of Object.entries(JOBS))
  for (const retries of [0, 1])
    test(`a job with ${retries} retries pays once under ${name}, if close() interrupts it`, async (t) => {
      const { leases, other, advance, runUntil, guard, pay, payments } = setUp(t)
      const options = { cron: '@hourly', timeZone: 'UTC', retries, onError() {}, onAlert() {} }
      const started = Promise.withResolvers()
      let refusal: Error | undefined
      schedule(leases, 'fees', options, (own) =>
        enter(leases, own, async (lease) => {
          // A stored token must not lead to acceptance, nor a missing one to refusal.
          if (retries) guard.advance(lease)
          started.resolve()
          await once(lease.signal, 'abort')
          await Promise.try(pay, lease).catch((error) => (refusal = error))
        }),
      )
      await runUntil(started.promise, 2 * 3_600_000)
      await runUntil(leases.close({ drainMs: 1_000 }))
      assert.deepEqual([refusal?.reason, payments()], retries ? ['closed', 0] : [undefined, 1])
      schedule(other, 'fees', options, (own) => enter(other, own, pay))
      await advance(600_000)
      assert.equal(payments(), 1)
    })

test('during close(), a job with retries saves its progress with its token, until the retry has written', async (t) => {
  const { leases, other, advance, runUntil, check } = setUp(t)
  const options = { cron: '@hourly', timeZone: 'UTC', retries: 1, onError() {}, onAlert() {} }
  const started = Promise.withResolvers()
  const saved = []
  schedule(leases, 'fees', options, async (lease) => {
    started.resolve(fencedFrom(JSON.stringify(lease)))
    await once(lease.signal, 'abort')
    for (const each of [lease, await started.promise])
      saved.push(
        await check(each).then(
          () => 'accepted',
          ({ name }) => name,
        ),
      )
  })
  const token = await runUntil(started.promise, 2 * 3_600_000)
  await runUntil(leases.close({ drainMs: 1_000 }))
  assert.deepEqual(saved, [LOST.name, 'accepted'])
  schedule(other, 'fees', options, check)
  await advance(600_000)
  await assert.rejects(check(token), STALE)
})

for (const [name, write] of Object.entries({
  'write()': ({ pay }, lease) => pay(lease),
  'checkFence()': async ({ database, check }, lease) => {
    database.exec('BEGIN')
    try {
      await check(lease)
      database.exec('INSERT INTO payments VALUES (1)')
    } finally {
      database.exec('COMMIT')
    }
  },
}))
  test(`during close(), ${name} refuses a last attempt for as long as a shutdown repeats it`, async (t) => {
    const kit = setUp(t)
    const fleet = createFleet('2030-01-01T01:59Z')
    const results = []
    const boot = () =>
      fleet.replica().schedule({ cron: '0 2 * * *', retries: 1, onError() {} }, async (lease, { attempt }, self) => {
        if (attempt === 1) throw new Error('the only retry is used')
        self.clock.timer(1_000, () => self.leases.close().then(boot, boot))
        await once(lease.signal, 'abort')
        results.push(
          await Promise.try(write, kit, lease).then(
            () => 'accepted',
            (error) => error.reason,
          ),
        )
      })
    boot()
    await fleet.until('2030-01-01T02:20Z')
    assert.deepEqual([results, kit.payments()], [[...Array(5).fill('closed'), 'accepted'], 1])
  })

for (const stopped of [1, 2])
  test(`during close(), attempt ${stopped} of 2 can write if it was stopped, as no retry follows`, async (t) => {
    const { pay, payments } = setUp(t)
    const fleet = createFleet('2030-01-01T01:59Z')
    const boot = () =>
      fleet.replica().schedule({ cron: '0 2 * * *', retries: 1, onError() {} }, async (lease, { attempt }, self) => {
        if (attempt < stopped) throw new Error('the only retry is used')
        await self.leases.run('account', async (inner) => {
          await Promise.all([once(lease.signal, 'abort'), fleet.replica().leases.stopJob('job')])
          self.clock.timer(1_000, () => self.leases.close().then(boot, boot))
          await once(inner.signal, 'abort')
          pay(lease)
          pay(inner)
        })
      })
    boot()
    await fleet.until('2030-01-01T02:10Z')
    assert.deepEqual([fleet.starts.length, payments()], [stopped, 2])
  })

const INNER_LEASES = {
  'is accepted inside a slot that the retry would skip': [
    1,
    ({ leases }, work) => leases.once('charge', { slot: 'b' }, () => leases.run('account', work)),
  ],
  'is refused if it belongs to another instance': [0, ({ other }, work) => other.run('account', work)],
}

for (const [name, [expected, enter]] of Object.entries(INNER_LEASES))
  test(`during close(), the inner lease of a retried job ${name}`, async (t) => {
    const kit = setUp(t)
    const started = Promise.withResolvers()
    const work = async (lease) => {
      started.resolve()
      await once(lease.signal, 'abort')
      kit.pay(lease)
    }
    const ended = assert.rejects(
      kit.leases.once('fees', { slot: 'a', retry: true }, () => enter(kit, work)),
      LOST,
    )
    await kit.runUntil(started.promise)
    await kit.runUntil(Promise.all([kit.other.close(), kit.leases.close(), ended]))
    assert.equal(kit.payments(), expected)
  })

test('a guarded write does not count as noticing stopJob()', async (t) => {
  const { leases, other, advance, runUntil, pay, payments } = setUp(t)
  const proceed = Promise.withResolvers()
  const running = leases.once('fees', { slot: 'a' }, (lease) => proceed.promise.then(() => pay(lease)))
  await advance(1_000)
  await runUntil(other.stopJob('fees'))
  await advance(60_000)
  proceed.resolve()
  assert.deepEqual([(await runUntil(running)).ran, payments()], [true, 1])
})
