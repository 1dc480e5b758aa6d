/** The errors of a new user's mistakes say what happened, and then what to do. */
import assert from 'node:assert/strict'
import { sleep } from '../../../src/index.js'
import { onFixture } from '../../support/core/fixture.js'

const slowWork = (env) => () => sleep(env.clock, 900)
const MISTAKES = {
  'a nested call': [
    ({ leases }) => leases.run('k', () => leases.run('k', { waitMs: 10 }, () => {})),
    /nested.*reentrant: true in createLeases\(\)/,
  ],
  'two independent calls for one key': [
    async ({ leases }) => {
      await using _first = await leases.acquire('k')
      await leases.run('k', { waitMs: 10 }, () => {})
    },
    /^could not acquire "k": another call in this process holds the key \(held by we, .*increase waitMs\. If /,
  ],
  'work that outlasts maxHoldMs': [
    ({ leases, env }) => leases.run('k', { maxHoldMs: 100 }, slowWork(env)),
    /maximum hold time.*increase maxHoldMs\. The work still completed/,
  ],
  'a lease that is not renewed': [
    ({ leases, env }) => leases.run('k', { ttlMs: 500, heartbeat: false }, slowWork(env)),
    /expired.*call renew\(\)/,
  ],
  'close() during work': [
    ({ leases, env }) =>
      leases.run('k', () => {
        void leases.close()
        return sleep(env.clock, 100)
      }),
    /was closed.*close\(\{ drainMs \}\)/,
  ],
  'an unknown job': [({ leases }) => leases.pauseJob('k'), /no job.*Check the namespace/],
}

for (const [name, [make, message]] of Object.entries(MISTAKES))
  onFixture(`${name} gets a remedy`, (here) => assert.rejects(here.runUntil(make(here)), { message }))
