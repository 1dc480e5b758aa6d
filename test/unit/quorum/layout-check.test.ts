/** The check of the Redis layout before a quorum's first lease. */
import assert from 'node:assert/strict'
import { StoreError, StoreUnsafeError } from '../../../src/errors.js'
import { withRosterKeeper } from '../../../src/stores/shared/roster.js'
import { cluster } from './cluster.js'
import { virtualTest } from './virtual-test.js'

const CONFLICT = { namespace: 'default', difference: 'as a single server', endsAt: Number.POSITIVE_INFINITY }
const REFUSED = { code: 'ERR_LEASE_NOT_READY', message: /recently used the namespace "default" as a single server/ }

/** A quorum whose members pass for Redis. The first one reports `conflicts`. A probe waits for `connect(index)`. */
function redisQuorum(environment, { conflicts = [], connect = async (_index) => {}, options = {} }) {
  const { servers, client } = cluster(environment)
  const votes = []
  const wrap = (member, index) => {
    const keeper = { ownServer: null, rosters: [], conflicts: () => (index === 0 ? conflicts : []) }
    return {
      ...member,
      name: 'redis',
      location: `server ${index}`,
      async probe(call) {
        await connect(index)
        return withRosterKeeper(await member.probe(call), keeper)
      },
      acquire(claim, call) {
        votes.push(index)
        return member.acquire(claim, call)
      },
    }
  }
  return { servers, votes, ...client([2, 2, 2], { ttlMs: 30_000, ...options }, wrap) }
}

/** The members answer from the given times on. */
function connectsAt({ clock }, delaysMs) {
  const startedAt = clock.now()
  return (index) =>
    new Promise((resolve) => clock.timer(Math.max(startedAt + delaysMs[index] - clock.now(), 0), resolve))
}

const refuse = () => Promise.reject(new StoreError('connection refused', 'none'))

for (const callTimeoutMs of [1_000, 400])
  virtualTest(
    `a Redis member that hangs does not make the first lease exceed ${callTimeoutMs} ms`,
    async (environment) => {
      const { servers, leases } = redisQuorum(environment, { options: { callTimeoutMs } })
      servers[0].hang()
      const lease = await leases.tryAcquire('k')
      assert.equal(await lease?.release(), 'released')
    },
  )

// The first round of probes ends after 750 ms.
for (const delaysMs of [
  [1_000, 1_000, 1_000],
  [1_300, 1_000, 1_000],
  [0, 2_000, 60_000],
  [3_500, 3_500, 60_000],
]) {
  virtualTest(`a conflict is found before any vote if members connect after ${delaysMs} ms`, async (environment) => {
    const connect = connectsAt(environment, delaysMs)
    const { leases, votes } = redisQuorum(environment, { conflicts: [CONFLICT], connect })
    await assert.rejects(leases.tryAcquire('k'), REFUSED)
    assert.deepEqual(votes, [])
  })

  virtualTest(`without a conflict, the first call succeeds after ${delaysMs} ms`, async (environment) => {
    const { leases } = redisQuorum(environment, { connect: connectsAt(environment, delaysMs) })
    const lease = await leases.tryAcquire('k')
    assert.equal(await lease?.release(), 'released')
  })
}

for (const failures of [1, 2, 3, 4, 5])
  virtualTest(`a conflict is found if an outage ends after ${failures} probes of each member`, async (environment) => {
    const probes = [0, 0, 0]
    const connect = async (index) => (probes[index]++ < failures ? refuse() : undefined)
    const { leases, votes } = redisQuorum(environment, { conflicts: [CONFLICT], connect })
    const take = () =>
      leases.tryAcquire('k').then(
        () => 'ok',
        ({ code }) => code,
      )
    let result = await take()
    for (let i = 0; i < failures && result === 'ERR_LEASE_UNAVAILABLE'; i++) result = await take()
    assert.equal(result, REFUSED.code)
    assert.deepEqual(votes, [])
  })

virtualTest('a member that failed before the first acquisition is asked again', async (environment) => {
  let isDown = true
  const connect = async (index) => (index === 0 && isDown ? refuse() : undefined)
  const { leases } = redisQuorum(environment, { conflicts: [CONFLICT], connect })
  assert.equal(await leases.inspect('k'), null)
  isDown = false
  await assert.rejects(leases.tryAcquire('k'), REFUSED)
})

virtualTest('a member that is down at the first lease does not stop the process later', async (environment) => {
  let isDown = true
  const connect = async (index) => (index === 0 && isDown ? refuse() : undefined)
  const { leases } = redisQuorum(environment, { conflicts: [CONFLICT], connect })
  assert.equal(await (await leases.tryAcquire('k'))?.release(), 'released')
  isDown = false
  for (const key of ['a', 'b']) assert.equal(await (await leases.tryAcquire(key))?.release(), 'released')
})

virtualTest('an outage before the first lease is reported for each member', async (environment) => {
  const connect = async (index) => (index === 0 ? refuse() : undefined)
  const { servers, leases } = redisQuorum(environment, { connect })
  servers[1].hang()
  await assert.rejects(leases.tryAcquire('k'), {
    code: 'ERR_LEASE_UNAVAILABLE',
    message: /no majority \(2 of 3 are needed\): server 0: connection refused; server 1: no response; server 2: /,
  })
})

virtualTest('two unsafe members are reported within the call timeout while the third hangs', async (environment) => {
  const connect = async (index) => (index < 2 ? Promise.reject(new StoreUnsafeError('wrong setup')) : undefined)
  const { servers, leases } = redisQuorum(environment, { connect, options: { callTimeoutMs: 2_000 } })
  servers[2].hang()
  await assert.rejects(leases.tryAcquire('k'), { code: 'ERR_LEASE_UNSAFE', message: /wrong setup/ })
})

virtualTest('after a slow start, the wait for a member that hangs leaves time to vote', async (environment) => {
  const connect = connectsAt(environment, [800, 800, 60_000])
  const { leases } = redisQuorum(environment, { connect, options: { callTimeoutMs: 1_000 } })
  const lease = await leases.tryAcquire('k')
  assert.equal(await lease?.release(), 'released')
})
