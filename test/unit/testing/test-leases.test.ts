import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { test } from 'node:test'
import type { Lease } from '../../../src/index.js'
import { testLeases } from '../../../src/verification/testing/index.js'

test('a key held by the other process is renewed, and passes to a waiter on release', async () => {
  const { leases, hold, advance, runUntil } = testLeases({ namespace: 'app' })
  const held = await hold('k')
  await assert.rejects(hold('k'), { code: 'ERR_LEASE_HELD' })
  await assert.rejects(runUntil(leases.acquire('k', { waitMs: 60_000 })), { holder: 'other', waitedMs: 60_000 })
  const waiter = leases.acquire('k')
  await advance(1_000)
  assert.equal(await held.release(), 'released')
  assert.ok((await waiter).fence > held.fence)
})

test('concurrent runs on one key take turns', async () => {
  const { leases, runUntil } = testLeases()
  const fences = await runUntil(Promise.all(Array.from({ length: 50 }, () => leases.run('k', ({ fence }) => fence))))
  assert.equal(new Set(fences).size, 50)
})

test('lose() works from inside the work, without a heartbeat and while disconnected', async () => {
  const { leases, lose, disconnect, runUntil } = testLeases()
  await assert.rejects(
    leases.run('k', () => lose('k')),
    { reason: 'missing' },
  )
  await assert.rejects(runUntil(leases.run('k', () => lose('k'))), { reason: 'missing' })
  const manual = await leases.acquire('manual', { heartbeat: false })
  await lose('manual')
  const lease = await leases.acquire('k')
  disconnect()
  await lose('k')
  assert.deepEqual([manual.signal.reason.reason, lease.signal.reason.reason], ['expired', 'expired'])
})

test('lose() rejects for a read lease, and its advice ends the lease', { timeout: 60_000 }, async () => {
  await using kit = testLeases({ ttlMs: 10_000 })
  const lease = await kit.runUntil(kit.leases.readWrite('k').read.acquire())
  await assert.rejects(kit.lose('k'), /cannot lose "k": .*read lease.*disconnect\(\).*advance\(\) by its TTL/)
  assert.equal(lease.signal.aborted, false)
  kit.disconnect()
  await kit.advance(10_000)
  assert.equal(lease.signal.reason.reason, 'expired')
})

test('lose() ends a write lease, and waits for a read lease that ends in another way', async () => {
  await using kit = testLeases()
  const reasonOf = async (acquisition: Promise<Lease>, prepare = () => {}) => {
    const lease = await kit.runUntil(acquisition)
    prepare()
    await kit.lose(lease.key)
    return lease.signal.reason.reason
  }
  assert.equal(await reasonOf(kit.leases.readWrite('a').write.acquire()), 'missing')
  assert.equal(await reasonOf(kit.leases.readWrite('b').read.acquire({ maxHoldMs: 600_000 })), 'max-hold')
  assert.equal(await reasonOf(kit.leases.readWrite('long').read.acquire({ maxHoldMs: 3 * 3_600_000 })), 'max-hold')
  assert.equal(await reasonOf(kit.leases.readWrite('c').read.acquire(), kit.disconnect), 'expired')
})

test('a lease survives a short outage, and a long one moves the leadership', async () => {
  await using kit = testLeases()
  const first = kit.leases.elect('k', { onError: () => {} }, ({ signal }) => once(signal, 'abort'))
  await kit.advance(0)
  const second = kit.other.elect('k', ({ signal }) => once(signal, 'abort'))
  for (const [outageMs, leaders] of [
    [5_000, [true, false]],
    [20_000, [false, true]],
  ] as const) {
    kit.disconnect()
    await kit.advance(outageMs)
    kit.reconnect()
    await kit.advance(20_000)
    assert.deepEqual([first.isLeader, second.isLeader], leaders)
  }
})

test('once() follows the test clock', async () => {
  const { leases, advance } = testLeases({ now: new Date('2031-05-05T10:59:00Z') })
  const ran = async () => (await leases.once('k', { everyMs: 3_600_000 }, () => {})).ran
  assert.deepEqual([await ran(), await ran()], [true, false])
  await advance(60_000)
  assert.equal(await ran(), true)
})

test('a lease can be handed to the other process, and close() ends it', async () => {
  const { leases, other, close } = testLeases()
  const lease = await other.adopt(await (await leases.acquire('k')).detach())
  await close()
  assert.equal(lease.signal.reason.reason, 'closed')
})

test('mistakes are reported', async () => {
  const { advance, lose, runUntil } = testLeases()
  await assert.rejects(advance(-1), RangeError)
  await assert.rejects(lose('k'), /"k": it is not held/)
  await assert.rejects(runUntil(new Promise(() => {})), /still pending/)
  await assert.rejects(runUntil((() => {}) as never), /needs a promise/)
  assert.throws(() => testLeases({ now: new Date('never') }), /now must be a valid Date/)
  assert.throws(() => testLeases({ ttl: 1 } as never), /unknown option "ttl"/)
})

test('tokens keep rising from one test to the next, whatever its clock says', async () => {
  const tokens: bigint[] = []
  const early = testLeases()
  for (const { leases, other } of [testLeases(), testLeases(), testLeases({ now: 0 }), early])
    for (const each of [leases, other, leases]) await each.run('k', ({ fence }) => tokens.push(fence))
  assert.ok(
    tokens.every((token, index) => token > (tokens[index - 1] ?? 0n)),
    tokens.join(),
  )
})

test('tokens keep rising from one process to the next', () => {
  const url = new URL('../../../src/verification/testing/index.js', import.meta.url)
  const program = `const { testLeases } = await import('${url}')
    await testLeases().leases.run('k', ({ fence }) => console.log(String(fence)))`
  const token = () => BigInt(String(execFileSync(process.execPath, ['--input-type=module', '-e', program])))
  const [first, second] = [token(), token()]
  assert.ok(first < second)
})

test('a fenceFloor above those tokens still applies', async () => {
  const fenceFloor = 5n * 10n ** 15n
  assert.equal(await testLeases({ fenceFloor }).leases.run('k', ({ fence }) => fence), fenceFloor)
})
