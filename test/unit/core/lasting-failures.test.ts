/** A caller that retries without limit says why, within one TTL. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createLeases, type Leases, StoreError } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { markPermanent } from '../../../src/util/permanent-error.js'
import { casWorld } from '../../support/cas/server.js'
import { fixture } from '../../support/core/fixture.js'

const TTL_MS = 10_000
const MINUTE = 60_000
const work = () => {}
const refuse = () => Promise.reject(new StoreError('over quota', 'none'))

/** The store has worked, and then answers with `state.refusal` for the keys that `isRefused` selects. */
async function setup(t, refusal, isRefused = (_name: string) => true) {
  const here = fixture()
  const warnings: string[] = []
  const state = { refusal: undefined }
  const inner = here.server.connect()
  const acquire = (claim, call) => (isRefused(claim.key.name) && state.refusal?.()) || inner.acquire(claim, call)
  const onWarning = ({ code, message }) => code === 'HOLDFAST_STORE_FAILING' && warnings.push(message)
  const leases = createLeases({ ...inner, acquire }, { environment: here.env, ttlMs: TTL_MS, onWarning })
  t.after(() => here.runUntil(leases.close()).then(here.end))
  await here.runUntil(leases.run('first', work))
  state.refusal = refusal
  return { ...here, leases, warnings, state }
}

const CALLERS: Record<string, (leases: Leases) => unknown> = {
  run: (leases) => leases.run('k', work),
  once: (leases) => leases.once('k', { slot: 'a', waitMs: 3_600_000 }, work),
  runAll: (leases) => leases.runAll(['k', 'l'], work),
  semaphore: (leases) => leases.semaphore('k', { limit: 20 }).run(work),
  'several permits': (leases) => leases.semaphore('k', { limit: 5 }).runMany(2, work),
  reader: (leases) => leases.readWrite('k').read.run(work),
  writer: (leases) => leases.readWrite('k').write.run(work),
  election: (leases) => leases.elect('k', work),
  schedule: (leases) => schedule(leases, 'k', { cron: '* * * * * *' }, work),
}
/** `jobs/failing-store.test.ts` covers the warning that a replica gives if it cannot report itself. */
const isOwnKey = (key: string) => !key.startsWith('#holdfast-replica')
const start = (name: string, leases: Leases) => void Promise.resolve(CALLERS[name](leases)).catch(() => {})

for (const [name, variant, refusal, isRefused] of [
  ...Object.keys(CALLERS).map((name) => [name, 'an error', refuse, isOwnKey]),
  ...['reader', 'writer'].map((name) => [name, 'an error for its slots', refuse, (key) => key.startsWith('k#')]),
  ['run', 'a store that is not ready', async () => ({ kind: 'not-ready', why: 'over quota', retryAfterMs: 500 })],
  ['election', 'a permanent error', () => Promise.reject(markPermanent(new StoreError('over quota', 'none')))],
])
  test(`${name} warns within a TTL of ${variant}`, async (t) => {
    const { leases, warnings, advance } = await setup(t, refusal, isRefused)
    start(name, leases)
    await advance(TTL_MS * 0.8)
    assert.deepEqual(warnings, [])
    await advance(TTL_MS * 0.2)
    assert.match(warnings.join('\n'), /^Still retrying after 9(?:\.\d)?s .*"k.*over quota.*$/)
  })

test('many callers share a warning, which is repeated, also for a later outage', async (t) => {
  const { leases, warnings, advance, runUntil, state } = await setup(t, refuse)
  const calls = ['a', 'b', 'c'].map((key) => leases.run(key, work))
  await advance(9 * MINUTE)
  assert.equal(warnings.length, 1)
  await advance(2 * MINUTE)
  assert.match(warnings.slice(1).join('\n'), /^Still retrying after 10m 9s .*$/)
  state.refusal = undefined
  await runUntil(Promise.all(calls))
  await advance(30 * MINUTE)
  assert.equal(warnings.length, 2)
  state.refusal = refuse
  start('run', leases)
  await advance(TTL_MS)
  assert.equal(warnings.length, 3)
})

for (const name of ['run', 'election', 'schedule'])
  test(`${name} does not warn of short outages between which the key is held`, async (t) => {
    const permanent = () => Promise.reject(markPermanent(new StoreError('denied', 'none')))
    const { leases, others, warnings, advance, runUntil, state } = await setup(t, undefined)
    const held = await runUntil(others.acquire('k'))
    start(name, leases)
    for (let outages = 0; outages < 3; outages++) {
      state.refusal = name === 'election' ? permanent : refuse
      await advance(TTL_MS * 0.3)
      state.refusal = undefined
      await advance(TTL_MS)
    }
    assert.deepEqual(warnings, [])
    await runUntil(held.release())
  })

test('a restart grace period does not count', async (t) => {
  const grace = async () => ({ kind: 'not-ready', why: 'restarted', retryAfterMs: 500, restartGrace: true })
  const { leases, warnings, advance } = await setup(t, grace)
  start('run', leases)
  await advance(3 * TTL_MS)
  assert.deepEqual(warnings, [])
})

const untilLost = ({ signal }) => new Promise((resolve) => signal.addEventListener('abort', resolve))
const permits = (leases: Leases) => leases.semaphore('k', { limit: 2 })
const fillPermits = (leases: Leases) => [0, 1].map(() => permits(leases).run(untilLost))
const lock = (leases: Leases) => leases.readWrite('k')
const read = (leases: Leases) => [0, 1, 2].map(() => lock(leases).read.run(work))

for (const [name, wait, takeOver] of [
  ['a full semaphore', (leases) => [permits(leases).run(work)], (_, others) => fillPermits(others)],
  ['the permits of its own process', (leases) => [...fillPermits(leases), permits(leases).run(work)], () => []],
  ['a writer in another process', read, (_, others) => [lock(others).write.run(untilLost)]],
  ['a writer in its own process', read, (leases) => [lock(leases).write.run(untilLost)]],
])
  test(`one failure does not make the wait for ${name} warn`, async (t) => {
    const isPart = (key: string) => wait !== read || key.startsWith('k#')
    const { leases, others, warnings, advance, state } = await setup(t, refuse, isPart)
    for (const begin of [wait, takeOver]) {
      void Promise.allSettled(begin(leases, others))
      await advance(1)
    }
    state.refusal = undefined
    await advance(3 * TTL_MS)
    assert.deepEqual(warnings, [])
  })

test('a grant that expired while the process was blocked does not warn', async () => {
  const { client, env, run, pause, warnings } = casWorld()
  const leases = client(60, { ttlMs: TTL_MS })
  await run(() => leases.run('first', work))
  const result = leases.run('k', () => 'ran')
  await run(() => pause(100))
  env.clock.block(TTL_MS)
  assert.equal(await run(() => result), 'ran')
  assert.deepEqual(warnings, [])
})
