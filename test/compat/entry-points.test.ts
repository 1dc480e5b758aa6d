/** The patterns, integrations and test helpers, as far as they do not depend on the store. */

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import type { Leases, Store } from '../../src/index.js'
import { cronModule } from '../support/frameworks/cron-module.js'
import { assertExclusion, assertTurns, type OpenStore, pairTest, upgradeTest } from './pair.js'
import { runSlot } from './pattern-checks.js'
import { assertPreserved, fieldFacts } from './snapshot.js'
import { BOTH_ORDERS, current, previous, releasesSince, type Version } from './versions.js'

const server = (await current.load('./memory')).memoryServer()
const open: OpenStore = async () => server.connect()

pairTest(open, BOTH_ORDERS, 'FIRST overflows a slot record, and SECOND reads the rest', async (pair) => {
  const { first, second } = pair
  const slots = Array.from({ length: 70 }, (_, index) => [`name ${index}`, new Date(1_000 * index)] as const)
  for (const slot of slots.flat()) assert.equal(await runSlot(first, 'k', slot), 'ran')
  // Adding a slot evicts one, so this also checks that both versions agree on which is the oldest.
  assert.equal(await runSlot(second, 'k', 'newest'), 'ran')
  for (const leases of [second, first]) {
    for (const [, time] of slots) assert.equal(await runSlot(leases, 'k', time), 'done')
    for (const [name] of slots.slice(-63)) assert.equal(await runSlot(leases, 'k', name), 'done')
  }
})

const coordinator = async (version: Version, leases: Leases) =>
  (await version.load('./node-cron')).runCoordinator(
    leases,
    ...(version.isAtLeast('0.10.0') ? [cronModule('a:b')] : []),
  )

pairTest(open, BOTH_ORDERS, 'FIRST runs a node-cron task, and SECOND skips it', async (pair) => {
  const [first, second] = [await coordinator(pair.order[0], pair.first), await coordinator(pair.order[1], pair.second)]
  const [run, nextRun] = ['a:b:2030-01-01T00:00:00.000Z', 'a:b:2030-01-01T00:01:00.000Z']
  assert.deepEqual([await first.shouldRun(run), await second.shouldRun(run)], [true, false])
  await first.onComplete(run)
  assert.deepEqual([await second.shouldRun(run), await second.shouldRun(nextRun)], [false, true])
  await second.onComplete(nextRun)
})

upgradeTest(
  open,
  releasesSince('0.2.0'),
  'current reads a full slot record and a node-cron run of OLD',
  async (pair) => {
    const slots = Array.from({ length: 70 }, (_, index) => [`name ${index}`, new Date(1_000 * index)] as const)
    for (const slot of slots.flat()) assert.equal(await runSlot(pair.old, 'k', slot), 'ran')
    const run = 'a:b:2030-01-01T00:00:00.000Z'
    const old = await coordinator(pair.release, pair.old)
    assert.equal(await old.shouldRun(run), true)
    await old.onComplete(run)

    const leases = await pair.upgrade()
    assert.equal(await runSlot(leases, 'k', 'newest'), 'ran')
    for (const [, time] of slots) assert.equal(await runSlot(leases, 'k', time), 'done')
    for (const [name] of slots.slice(-63)) assert.equal(await runSlot(leases, 'k', name), 'done')
    assert.equal(await (await coordinator(current, leases)).shouldRun(run), false)
  },
)

async function leasesOn(t: TestContext, version: Version, store: Store): Promise<Leases> {
  const leases = (await version.load('.')).createLeases(store)
  t.after(() => leases.close())
  return leases
}

test('the results of the patterns, and the calls that observedStore reports', (t) =>
  assertPreserved(/once again.reason: "done".*^renew writeRecord: written$/ms, async (version) => {
    const [facts, calls]: [string[], string[]] = [[], []]
    const { observedStore } = await version.load('./observed')
    const store = observedStore((await version.load('./memory')).memoryStore({ detachable: true }), (call) => {
      calls.push(`${call.operation} ${call.method}: ${call.outcome}`, ...fieldFacts(call.operation, call))
    })
    const leases = await leasesOn(t, version, store)
    const record = (name: string, result: unknown) => facts.push(...fieldFacts(name, result))
    for (const name of ['once', 'once again']) record(name, await leases.once('k', { slot: 'a' }, () => 1))
    record('tryRun', await leases.tryRun('k', () => 1))
    const lease = await leases.adopt(await (await leases.acquire('k', { label: 'a' })).detach())
    record('tryRun held', await leases.tryRun('k', () => 1))
    record('once held', await leases.once('k', { slot: 'b' }, () => 1))
    record('permit held', await leases.semaphore('k', { limit: 1 }).tryRun(() => 1))
    record('leader', (await leases.leaders('k').next()).value)
    await lease.release()
    return [...facts, ...calls]
  }))

test('OpenTelemetry instruments, spans and attributes', (t) =>
  assertPreserved(/^holdfast.hold holdfast.fence: string$/m, async (version) => {
    const facts: string[] = []
    const recordAttributes = (name: string, attributes: object) => {
      for (const [key, value] of Object.entries(attributes)) {
        facts.push(`${name} ${key}: ${/outcome|reason|type/.test(key) ? value : typeof value}`)
      }
    }
    const instrument = (kind: string) => (name: string, options: { unit?: string; advice?: object }) => {
      facts.push(`${kind} ${name} ${options.unit} ${JSON.stringify(options.advice)}`)
      const record = (_value: number, attributes: object) => recordAttributes(name, attributes)
      return { add: record, record, addCallback() {} }
    }
    const meter = {
      createCounter: instrument('counter'),
      createHistogram: instrument('histogram'),
      createObservableGauge: instrument('gauge'),
    }
    const startSpan = (name: string, { attributes }: { attributes: object }) => {
      recordAttributes(name, attributes)
      return {
        setAttributes: (more: object) => recordAttributes(name, more),
        addEvent: (event: string, more: object) => recordAttributes(`${name} ${event}`, more),
        setStatus: ({ code }: { code: number }) => facts.push(`${name} status ${code}`),
        end() {},
      }
    }
    const { leases, hold, lose, close } = (await version.load('./testing')).testLeases()
    t.after(close)
    const { openTelemetry } = await version.load('./opentelemetry')
    openTelemetry(leases, { meter, tracer: { startSpan } })
    await leases.run('k', (lease) => lease.renew())
    await hold('held')
    await leases.tryAcquire('held')
    const lease = await leases.acquire('k')
    await lose('k')
    await lease.release()
    return facts
  }))

test('the clock and the controls of testLeases', (t) =>
  assertPreserved(/^after a disconnection: expired$/m, async (version) => {
    const { leases, other, advance, disconnect, close } = (await version.load('./testing')).testLeases()
    t.after(close)
    await leases.once('k', { everyMs: 60_000 }, () => {})
    const slot = await other.once('k', { slot: new Date('2030-01-01T00:00:00Z') }, () => {})
    const lease = await leases.acquire('k')
    await advance(60_000)
    const facts = [
      ...fieldFacts('slot', slot),
      `ran: ${slot.ran}`,
      `label: ${(await other.inspect('k'))?.label}`,
      `held: ${lease.held}`,
    ]
    disconnect()
    await advance(60_000)
    return [...facts, `after a disconnection: ${lease.signal.reason?.reason}`]
  }))

// The release's memory store has only the methods and traits of its time, like a custom store written for it.
const custom = (await previous.load('./memory')).memoryServer()
const openCustom: OpenStore = async () => custom.connect()

pairTest(
  openCustom,
  [[current, current]],
  'a custom store of the previous release works',
  async ({ first, second }) => {
    await assertExclusion(first, second)
    await assertTurns([first, second])
    assert.equal((await first.check()).readyInMs, 0)
    await first.runAll(['a', 'b'], async () => assert.equal(await second.tryAcquire('b'), null))
    assert.deepEqual([await runSlot(first, 'k', 'a'), await runSlot(second, 'k', 'a')], ['ran', 'done'])
  },
)
