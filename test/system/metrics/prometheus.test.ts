import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Counter, register as defaultRegistry, type OpenMetricsContentType, Registry } from 'prom-client'
import { createLeases, type Leases } from '../../../src/index.js'
import { prometheus } from '../../../src/integrations/metrics/index.js'
import { memoryServer, memoryStore } from '../../../src/stores/memory.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { exposeGc } from '../../support/checks/expose-gc.js'
import { byLabel, lint, scrape, withPromtool } from '../../support/checks/promtool.js'
import { onFixture } from '../../support/core/fixture.js'

const scrapeRegistry = async (register: Registry) => scrape(await register.metrics())

/** The public names, types and labels that dashboards rely on. */
const CONTRACT = [
  ['holdfast_acquire_attempts_total', 'counter', 'outcome'],
  ['holdfast_acquire_timeouts_total', 'counter', ''],
  ['holdfast_acquire_wait_seconds', 'histogram', 'le'],
  ['holdfast_heartbeat_latency_seconds', 'histogram', 'le'],
  ['holdfast_heartbeat_ttl_ratio', 'histogram', 'le'],
  ['holdfast_job_alerts_total', 'counter', 'outcome'],
  ['holdfast_job_duration_seconds', 'histogram', 'le'],
  ['holdfast_job_last_run_failed', 'gauge', ''],
  ['holdfast_job_last_success_timestamp_seconds', 'gauge', ''],
  ['holdfast_job_overdue', 'gauge', ''],
  ['holdfast_job_paused', 'gauge', ''],
  ['holdfast_job_runs_total', 'counter', 'outcome'],
  ['holdfast_lease_acquired_total', 'counter', ''],
  ['holdfast_lease_hold_seconds', 'histogram', 'le'],
  ['holdfast_lease_lost_total', 'counter', 'reason'],
  ['holdfast_leases_held', 'gauge', ''],
]

/** Returns the name, type and label names of each metric in the registry. */
async function describeMetrics(register: Registry): Promise<string[][]> {
  const metrics = await register.getMetricsAsJSON()
  return metrics
    .map(({ name, type, values }) => {
      const labels = values.flatMap((value) => Object.keys(value.labels))
      return [name, String(type), [...new Set(labels)].sort().join(',')]
    })
    .sort(([a = ''], [b = '']) => (a < b ? -1 : 1))
}

test('all metrics exist with their public names, types and labels before the first event', async () => {
  const register = new Registry()
  prometheus(createLeases(memoryStore()), register)
  assert.deepEqual(await describeMetrics(register), CONTRACT)
  const seen = await scrapeRegistry(register)
  assert.equal(seen.get('holdfast_lease_lost_total{reason="expired"}'), 0)
  assert.equal(seen.get('holdfast_acquire_attempts_total{outcome="unavailable"}'), 0)
})

test('each call that gives up after waitMs is one timeout, and no other call is', async () => {
  const { leases, other, hold, runUntil, disconnect } = testLeases({ onWarning() {} })
  const register = new Registry()
  const stop = prometheus(leases, register)
  const count = async () => (await scrapeRegistry(register)).get('holdfast_acquire_timeouts_total')
  await runUntil(Promise.all([hold('k'), other.readWrite('rw').write.acquire(), other.readWrite('r').read.acquire()]))
  await runUntil(other.semaphore('pool', { limit: 3 }).acquireMany(3))
  const calls = (options: object) => [
    () => leases.acquire('k', options),
    () => leases.run('k', options, () => {}),
    () => leases.once('k', { ...options, slot: 'a' }, () => {}),
    () => leases.runAll(['a', 'k', 'z'], options, () => {}),
    () => leases.semaphore('pool', { limit: 3 }).acquire(options),
    () => leases.semaphore('pool', { limit: 3 }).acquireMany(2, options),
    () => leases.readWrite('rw').read.acquire(options),
    () => leases.readWrite('rw').write.acquire(options),
    () => leases.readWrite('r').write.acquire(options),
  ]
  const settle = (call: () => Promise<unknown>) => runUntil(call().catch(() => {}))
  for (const call of calls({ waitMs: 0 })) await settle(call)
  await leases.run('free', { waitMs: 5_000 }, () => {})
  const controller = new AbortController()
  const cancelled = calls({ waitMs: 5_000, signal: controller.signal }).map((call) => call().catch(() => {}))
  controller.abort()
  await runUntil(Promise.all(cancelled))
  assert.equal(await count(), 0)
  const timed = calls({ waitMs: 5_000 })
  for (const [index, call] of timed.entries()) {
    await settle(call)
    assert.equal(await count(), index + 1, String(call))
  }
  disconnect()
  await settle(() => leases.acquire('free', { waitMs: 5_000 }))
  stop()
  assert.equal(await count(), timed.length)
})

describe('10,000 keys', () => {
  const useKeys = async (leases: Leases, count: number) => {
    for (let i = 0; i < count; i++) await leases.run(`job:${i % 3}:${i}`, () => {})
  }

  test('B225: add no series', async () => {
    const register = new Registry()
    const leases = createLeases(memoryStore())
    prometheus(leases, register)
    const before = [...(await scrapeRegistry(register)).keys()]
    await useKeys(leases, 10_000)
    const after = await scrapeRegistry(register)
    assert.deepEqual([...after.keys()], before)
    assert.equal(after.get('holdfast_lease_acquired_total'), 10_000)
    assert.ok(![...after.keys()].some((series) => series.includes('job:')))
    await leases.close()
  })

  test('control: keyLabel adds series for each distinct label value', async () => {
    const sizes: number[] = []
    for (const keyLabel of [(key: string) => key, (key: string) => key.split(':')[1] ?? '']) {
      const register = new Registry()
      const leases = createLeases(memoryStore())
      prometheus(leases, register, { keyLabel })
      await useKeys(leases, 100)
      sizes.push((await scrapeRegistry(register)).size)
      await leases.close()
    }
    const [each = 0, grouped = 0] = sizes
    assert.ok(each > 100 * 30 && grouped < 3 * 60, `${each} and ${grouped} series`)
  })
})

test('key labels with special characters stay distinct and pass promtool', withPromtool, async () => {
  const register = new Registry()
  const leases = createLeases(memoryStore())
  prometheus(leases, register, { keyLabel: (key) => key })
  const keys = ['a"b', 'a\\b', 'a\nb', 'größe', '{}']
  for (const key of keys) await leases.run(key, () => {})
  const kept = await leases.acquire('kept')
  const text = await register.metrics()
  assert.equal(lint(text), '')
  const seen = scrape(text)
  assert.equal([...seen.keys()].filter((series) => series.startsWith('holdfast_lease_acquired_total{')).length, 6)
  assert.deepEqual(byLabel(seen, 'holdfast_leases_held', 'key'), { kept: 1 })
  await kept.release()
  assert.deepEqual(byLabel(await scrapeRegistry(register), 'holdfast_leases_held', 'key'), {})
})

onFixture('the gauge includes leases acquired before reporting started, and never goes negative', async (here) => {
  const early = await here.runUntil(here.leases.acquire('early'))
  const register = new Registry()
  prometheus(here.leases, register)
  const held = async () => (await scrapeRegistry(register)).get('holdfast_leases_held')
  assert.equal(await held(), 1)
  const lost = await here.runUntil(here.leases.acquire('lost', { heartbeat: false }))
  assert.equal(await held(), 2)
  await here.advance(990)
  assert.deepEqual([await held(), lost.held], [1, false], 'lost, and not yet released')
  await here.runUntil(early.release())
  await here.runUntil(lost.release())
  assert.equal(await held(), 0)
  const seen = await scrapeRegistry(register)
  assert.equal(seen.get('holdfast_lease_acquired_total'), 1)
  assert.equal(seen.get('holdfast_lease_hold_seconds_count'), 2)
})

onFixture('durations are recorded in seconds, in the correct buckets', async (here) => {
  const register = new Registry()
  prometheus(here.leases, register)
  const other = await here.runUntil(here.others.acquire('k'))
  const waiting = here.leases.acquire('k')
  await here.advance(2_000)
  await here.runUntil(other.release())
  const lease = await here.runUntil(waiting)
  here.store.delayReplies(20, 'renew')
  await here.advance(700)
  await here.runUntil(lease.release())
  const seen = await scrapeRegistry(register)
  const wait = seen.get('holdfast_acquire_wait_seconds_sum') ?? 0
  assert.ok(wait >= 2 && wait < 2.3, `${wait}`)
  assert.equal(seen.get('holdfast_acquire_wait_seconds_bucket{le="1"}'), 0)
  assert.equal(seen.get('holdfast_acquire_wait_seconds_bucket{le="5"}'), 1)
  const hold = seen.get('holdfast_lease_hold_seconds_sum') ?? 0
  assert.ok(hold >= 0.7 && hold < 0.8, `${hold}`)
  assert.equal(seen.get('holdfast_heartbeat_latency_seconds_bucket{le="0.01"}'), 0)
  assert.equal(seen.get('holdfast_heartbeat_latency_seconds_bucket{le="0.025"}'), 2)
  assert.equal(seen.get('holdfast_heartbeat_ttl_ratio_sum')?.toFixed(3), '0.040')
})

describe('registries', () => {
  const acquired = async (register: Registry) => (await scrapeRegistry(register)).get('holdfast_lease_acquired_total')

  test('the default is the global registry of the imported prom-client', async () => {
    const leases = createLeases(memoryStore())
    const stop = prometheus(leases)
    await leases.run('k', () => {})
    assert.equal(await acquired(defaultRegistry as Registry), 1)
    stop()
    defaultRegistry.clear()
  })

  test('registering an instance twice has no effect, and several instances are summed', async () => {
    const register = new Registry()
    const server = memoryServer()
    const [one, two] = [createLeases(server.connect()), createLeases(server.connect())]
    assert.equal(prometheus(one, register), prometheus(one, register))
    prometheus(two, register)
    const lease = await one.acquire('k')
    await two.run('j', () => {})
    await two.acquire('m')
    assert.equal(await acquired(register), 3)
    assert.equal((await scrapeRegistry(register)).get('holdfast_leases_held'), 2)
    await lease.release()
    assert.equal((await scrapeRegistry(register)).get('holdfast_leases_held'), 1)
  })

  test('an instance can report to several registries, and can stop and restart reporting', async () => {
    const [first, second] = [new Registry(), new Registry()]
    const leases = createLeases(memoryStore())
    const stop = prometheus(leases, first)
    prometheus(leases, second)
    await leases.run('k', () => {})
    stop()
    const lease = await leases.acquire('k')
    assert.deepEqual([await acquired(first), await acquired(second)], [1, 2])
    assert.equal((await scrapeRegistry(first)).get('holdfast_leases_held'), 0)
    prometheus(leases, first)
    await lease.release()
    await leases.run('k', () => {})
    assert.deepEqual([await acquired(first), await acquired(second)], [2, 3])
  })

  test('reporting works after the registry is reset or cleared', async () => {
    const register = new Registry()
    const leases = createLeases(memoryStore())
    prometheus(leases, register)
    await leases.run('k', () => {})
    register.resetMetrics()
    await leases.run('k', () => {})
    assert.equal(await acquired(register), 1)
    register.clear()
    prometheus(leases, register)
    await leases.run('k', () => {})
    assert.equal(await acquired(register), 1)
    assert.deepEqual(await describeMetrics(register), CONTRACT)
  })

  test('OpenMetrics', async () => {
    const register = new Registry<OpenMetricsContentType>()
    register.setContentType(Registry.OPENMETRICS_CONTENT_TYPE)
    const leases = createLeases(memoryStore())
    prometheus(leases, register)
    await leases.run('k', () => {})
    prometheus(leases, register)
    assert.match(await register.metrics(), /^holdfast_lease_acquired_total 1$/m)
  })

  test('a registry does not prevent garbage collection of a Leases instance', async () => {
    const collect = exposeGc()
    const register = new Registry()
    const make = async () => {
      const leases = createLeases(memoryStore())
      prometheus(leases, register)
      await leases.run('k', () => {})
      await leases.close()
      return new WeakRef(leases)
    }
    const gone = await make()
    const until = performance.now() + 10_000
    while (gone.deref() && performance.now() < until) {
      await new Promise((resolve) => setImmediate(resolve))
      collect()
    }
    assert.equal(gone.deref(), undefined)
    assert.equal(await acquired(register), 1)
    assert.equal((await scrapeRegistry(register)).get('holdfast_leases_held'), 0)
  })
})

describe('validation', () => {
  const leases = createLeases(memoryStore())

  test('rejects arguments of the wrong type', () => {
    assert.throws(
      () => prometheus({} as never),
      /^TypeError: leases must be the result of createLeases\(\) or connect\(\), but got object/,
    )
    assert.throws(() => prometheus(leases, {} as never), /^TypeError: register must be a prom-client Registry/)
    assert.throws(
      () => prometheus(leases, new Registry(), { keyLabel: true } as never),
      /^TypeError: keyLabel must be a function .*, but got boolean/,
    )
  })

  test('rejects a registry with a conflicting metric name, and leaves it unchanged', async () => {
    const register = new Registry()
    new Counter({ name: 'holdfast_lease_lost_total', help: 'theirs', registers: [register] })
    assert.throws(() => prometheus(leases, register), {
      code: 'ERR_LEASE_UNSUPPORTED',
      message: /holdfast_lease_lost_total is already registered/,
    })
    assert.equal(register.getMetricsAsArray().length, 1)
  })

  test('rejects inconsistent use of keyLabel within a registry', () => {
    const register = new Registry()
    prometheus(leases, register)
    assert.throws(() => prometheus(createLeases(memoryStore()), register, { keyLabel: (key) => key }), /for all Leases/)
  })
})

test('a keyLabel that throws causes a warning, but does not affect counts, leases or scrapes', async () => {
  const warnings: string[] = []
  const listener = (warning: Error) => void warnings.push(warning.message)
  process.on('warning', listener)
  try {
    const register = new Registry()
    const leases = createLeases(memoryStore())
    prometheus(leases, register, {
      keyLabel: () => {
        throw new Error('no such group')
      },
    })
    assert.equal(await leases.run('k', () => 7), 7)
    const lease = await leases.acquire('k')
    const seen = await scrapeRegistry(register)
    assert.equal(seen.get('holdfast_lease_acquired_total{key=""}'), 2)
    assert.equal(seen.get('holdfast_leases_held{key=""}'), 1)
    await lease.release()
    await leases.close()
    await new Promise((resolve) => setImmediate(resolve))
    assert.match(String(warnings[0]), /keyLabel threw.*no such group/)
  } finally {
    process.off('warning', listener)
  }
})

test('the losses of every label start at 0, even if its lease was acquired before reporting started', async () => {
  await using kit = testLeases()
  const registry = new Registry()
  await kit.leases.acquire('earlier')
  prometheus(kit.leases, registry, { keyLabel: (key) => key })
  for (let i = 0; i < 100; i++) await kit.leases.run(`k${i}`, () => {})
  const losses = [...scrape(await registry.metrics())].filter(([name]) => name.startsWith('holdfast_lease_lost_total'))
  assert.deepEqual(
    losses.map(([, value]) => value),
    Array(707).fill(0),
  )
  registry.resetMetrics()
  await kit.leases.run('k0', () => {})
  assert.equal((await registry.metrics()).match(/^holdfast_lease_lost_total.* 0$/gm)?.length, 7)
})
