/** The check of the Redis layout before a quorum's first lease. */
import assert from 'node:assert/strict'
import { cluster } from './cluster.js'
import { virtualTest } from './virtual-test.js'

for (const callTimeoutMs of [1_000, 400])
  virtualTest(
    `a Redis member that hangs does not make the first lease exceed ${callTimeoutMs} ms`,
    async (environment) => {
      const { servers, client } = cluster(environment)
      servers[0].hang()
      const options = { ttlMs: 30_000, callTimeoutMs }
      const { leases } = client([2, 2, 2], options, (member) => Object.create(member, { name: { value: 'redis' } }))
      const lease = await leases.tryAcquire('k')
      assert.equal(await lease?.release(), 'released')
    },
  )
