/** Common mistakes get a message that names the remedy. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import { prometheus } from '../../../src/metrics/prometheus.js'
import { runCoordinator } from '../../../src/node-cron/index.js'
import { openTelemetry } from '../../../src/opentelemetry/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { onFixture } from '../../support/fixture.js'

const work = () => assert.fail('the work must not run')

test('close() accepts the argument of any hook, and warns if it resembles a drain period', async () => {
  const fromHooks = [0, 255, -1, null, 'SIGTERM', { signal: 'SIGTERM' }, Object.create(null), new Error('x'), work]
  const mistakes = [5_000, Infinity, '5s', { drain: 1 }, { timeoutMs: 1 }]
  for (const argument of [...fromHooks, ...mistakes]) {
    const codes: string[] = []
    const leases = createLeases(memoryStore(), { onWarning: ({ code }) => void codes.push(code) })
    await leases.close(argument)
    await assert.rejects(leases.acquire('k'), /was closed/)
    assert.deepEqual(codes, mistakes.includes(argument) ? ['HOLDFAST_CLOSE_ARGUMENT'] : [])
  }
})

onFixture('a misplaced option names the method and where the option belongs', async ({ leases }) => {
  for (const method of ['run', 'tryRun', 'acquire', 'tryAcquire', 'once', 'elect', 'runAll', 'acquireAll'] as const) {
    const args = [method.endsWith('All') ? ['k'] : 'k', { reentrant: true }, work]
    const message = new RegExp(`^${method}: unknown option "reentrant".*createLeases.*connect`)
    await assert.rejects(async () => Reflect.apply(leases[method], leases, args), { message })
  }
  await assert.rejects(leases.once('k', work as never, undefined as never), /everyMs or slot/)
})

onFixture('functions that take a Leases point out a missing await', async ({ leases }) => {
  for (const use of [openTelemetry, prometheus, runCoordinator])
    assert.throws(() => use(Promise.resolve(leases) as never), /a promise.*await connect/)
})
