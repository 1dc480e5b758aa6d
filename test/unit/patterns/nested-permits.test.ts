/** A semaphore warns when work that holds a permit waits for another. */
import assert from 'node:assert/strict'
import { sleep } from '../../../src/index.js'
import { onFixture } from '../../support/core/fixture.js'

const WAIT = { waitMs: 5_000 }
const ignore = () => {}

function withWarnings(name, body) {
  const warnings = []
  const onWarning = ({ code, message }) => warnings.push(`${code}: ${message}`)
  onFixture(name, (fixture) => body({ ...fixture, warnings }), { onWarning })
}

const PARENTS = {
  run: (semaphore, work) => [semaphore.run(work), semaphore.run(work)],
  tryRun: (semaphore, work) => [semaphore.tryRun(work), semaphore.tryRun(work)],
  runMany: (semaphore, work) => [semaphore.runMany(2, work)],
}
const CHILDREN = {
  run: (semaphore) => semaphore.run(WAIT, ignore),
  acquire: (semaphore) => semaphore.acquire(WAIT),
  runMany: (semaphore) => semaphore.runMany(2, WAIT, ignore),
}

for (const [parent, startParents] of Object.entries(PARENTS))
  for (const [child, wait] of Object.entries(CHILDREN))
    withWarnings(`${child}() inside ${parent}() warns once, after a TTL`, async (fixture) => {
      const { leases, env, warnings, advance, runUntil } = fixture
      const semaphore = () => leases.semaphore('gpus', { limit: 2 })
      const work = async () => {
        await sleep(env.clock, 100)
        await leases.run(`other ${env.random.id()}`, () => wait(semaphore()))
      }
      const parents = Promise.allSettled(startParents(semaphore(), work))
      await advance(1_000)
      assert.deepEqual(warnings, [])
      await advance(1_000)
      assert.equal(warnings.length, 1)
      assert.match(warnings[0], /^HOLDFAST_SELF_DEADLOCK: .* semaphore "gpus" has waited 1000 ms/)
      await runUntil(parents)
    })

withWarnings('a long queue causes no warning', async ({ leases, env, warnings, runUntil }) => {
  const semaphore = leases.semaphore('gpus', { limit: 2 })
  const calls = Array.from({ length: 6 }, (_, n) => semaphore.run(() => sleep(env.clock, 3_000).then(() => n)))
  assert.deepEqual([await runUntil(Promise.all(calls)), warnings], [[0, 1, 2, 3, 4, 5], []])
})

withWarnings('a nested call that finds a permit causes no warning', async ({ leases, env, warnings, runUntil }) => {
  const semaphore = leases.semaphore('gpus', { limit: 2 })
  await runUntil(semaphore.run(() => semaphore.run(() => sleep(env.clock, 3_000))))
  assert.deepEqual(warnings, [])
})

const HARMLESS = {
  'holds another semaphore': (leases, wait) => leases.semaphore('cpus', { limit: 1 }).run(wait),
  'has released its permit': (leases, wait) =>
    leases.semaphore('gpus', { limit: 1 }).run((permit) => permit.release().then(wait)),
  'has ended meanwhile': async (leases, wait) => {
    const { waiting } = await leases.semaphore('gpus', { limit: 1 }).run(() => ({ waiting: wait() }))
    return waiting
  },
}

for (const [name, enclose] of Object.entries(HARMLESS))
  withWarnings(`a long wait causes no warning if the enclosing work ${name}`, async (fixture) => {
    const { leases, env, warnings, runUntil } = fixture
    const semaphore = leases.semaphore('gpus', { limit: 1 })
    const wait = async () => {
      const [, waitedMs] = await Promise.all([semaphore.run(() => sleep(env.clock, 3_000)), timeWait()])
      return waitedMs
    }
    const timeWait = (from = env.clock.now()) => semaphore.run(() => env.clock.now() - from)
    assert.ok((await runUntil(enclose(leases, wait))) >= 3_000)
    assert.deepEqual(warnings, [])
  })
