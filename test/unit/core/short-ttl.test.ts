/** `HOLDFAST_SHORT_TTL`, with the TTL warnings that the test runner turns off. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { memoryServer } from '../../../src/stores/memory.js'

process.env.HOLDFAST_TTL_WARNINGS = '1'

async function warningsOf(use, options = {}, scope = 'network'): Promise<string[]> {
  const environment = virtualEnvironment(1)
  const inner = memoryServer({ environment, detachable: true }).connect()
  const warnings: string[] = []
  const onWarning = ({ code, message }) => code === 'HOLDFAST_SHORT_TTL' && warnings.push(message)
  const leases = createLeases({ ...inner, traits: { ...inner.traits, scope } }, { ...options, environment, onWarning })
  await environment.runUntil(Promise.resolve(use(leases)))
  await environment.advance(2_000)
  await environment.runUntil(leases.close())
  return warnings
}

const work = () => {}
const detach = async (leases, ttlMs) => (await leases.acquire('k', { ttlMs, heartbeat: false })).detach()
const CALLS = {
  run: (leases, options) => Promise.all(['k', 'l'].map((key) => leases.run(key, options, work))),
  tryAcquire: async (leases, options) => (await leases.tryAcquire('k', options)).release(),
  runAll: (leases, options) => leases.runAll(['k', 'l'], options, work),
  once: (leases, options) => leases.once('k', { slot: 'a', ...options }, work),
  semaphore: (leases, options) => leases.semaphore('k', { limit: 2 }).run(options, work),
  reader: (leases, options) => leases.readWrite('k').read.run(options, work),
  writer: (leases, options) => leases.readWrite('k').write.run(options, work),
  elect: (leases, options) => void leases.elect('k', options, work),
  'a nightly schedule': (leases, options) => void schedule(leases, 'k', { cron: '@daily', ...options }, work),
}

for (const [name, call] of Object.entries(CALLS))
  test(`${name} warns once of a short TTL, its own or that of the instance`, async () => {
    const expected = /^ttlMs is 300, and its unit is milliseconds.*$/
    assert.match((await warningsOf((leases) => call(leases, { ttlMs: 300 }))).join('\n'), expected)
    assert.match((await warningsOf((leases) => call(leases, {}), { ttlMs: 300 })).join('\n'), expected)
    assert.deepEqual(await warningsOf((leases) => call(leases, { ttlMs: 1_000 }), { ttlMs: 300 }), [])
  })

test('adopt() warns of the TTL that it renews', async () => {
  const adopt = (from, options) => async (leases) => (await leases.adopt(await detach(leases, from), options)).release()
  assert.equal((await warningsOf(adopt(5_000, { ttlMs: 300 }))).length, 1)
  assert.deepEqual(await warningsOf(adopt(300, { ttlMs: 5_000 })), [])
  assert.deepEqual(await warningsOf(adopt(300, { heartbeat: false })), [])
})

test('a lease without a heartbeat, a local store and HOLDFAST_TTL_WARNINGS=0 do not warn', async (t) => {
  const short = { ttlMs: 300 }
  assert.deepEqual(await warningsOf((leases) => CALLS.once(leases, { heartbeat: false }), short), [])
  for (const scope of ['host', 'process']) assert.deepEqual(await warningsOf(CALLS.run, short, scope), [])
  t.after(() => Object.assign(process.env, { HOLDFAST_TTL_WARNINGS: '1' }))
  process.env.HOLDFAST_TTL_WARNINGS = '0'
  assert.deepEqual(await warningsOf(CALLS.run, short), [])
})
