import assert from 'node:assert/strict'
import test from 'node:test'
import { runInWorker } from '../support/processes/run-in-worker.js'
import { simulateHandover } from '../support/simulation/handover.js'

const SCHEDULES = 10_000
const only = process.env.HOLDFAST_SEED

test(`B222: cancellation during a handover settles every waiter in ${SCHEDULES} random interleavings`, async () => {
  const seeds = only === undefined ? Array.from({ length: SCHEDULES }, (_, n) => n + 1) : [Number(only)]
  const problem = await runInWorker(
    new URL('../support/simulation/handover.js', import.meta.url),
    'firstProblem',
    seeds,
  )
  assert.equal(problem, null, `${problem}; set HOLDFAST_SEED to run only that seed`)
})

test('B222 control: a double grant, a dropped release and an ignored cancellation are detected', async () => {
  const assertDetected = async (defect: Parameters<typeof simulateHandover>[1], expected: RegExp) => {
    for (let seed = 1; seed <= 200; seed++) {
      const problem = await simulateHandover(seed, defect)
      if (problem && expected.test(problem)) return
    }
    assert.fail(`none of 200 schedules reported ${expected}`)
  }
  let fence = 10n ** 18n
  await assertDetected(
    {
      store: (store) => ({
        ...store,
        traits: store.traits,
        acquire: async ({ ttlMs }) => ({ kind: 'granted', fence: ++fence, ttlMs }),
      }),
    },
    /two simultaneous holders/,
  )
  await assertDetected(
    { store: (store) => ({ ...store, traits: store.traits, release: async () => ({ kind: 'released' }) }) },
    /the key was not released|not settled|rejected with/,
  )
  await assertDetected(
    {
      acquire: (leases, signal) =>
        Promise.race([
          leases.acquire('k'),
          new Promise<never>((_, reject) => signal.addEventListener('abort', () => reject(signal.reason))),
        ]),
    },
    /the key was not released|not settled|held/,
  )
})
