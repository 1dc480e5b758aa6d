/** A quorum's probe of a Cluster that has one slow master, in virtual time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '../../../src/index.js'
import { probeCluster } from '../../../src/stores/redis/cluster/probe.js'
import { virtualEnvironment } from '../../../src/verification/simulation/index.js'

function setUp() {
  const env = virtualEnvironment('probe')
  const replyMs = [1, 400]
  const nodes = replyMs.map((_, port) => {
    const inspect = () => sleep(env.clock, replyMs[port]).then(() => ({ runId: `run ${port}`, findings: [] }))
    return { address: { host: 'master', port }, connections: { use: async () => ({ inspect }) } }
  })
  const topology = { clock: env.clock, masters: async () => nodes, describeForeignSeeds: async () => [] }
  const call = { signal: new AbortController().signal, asMember: true }
  const probe = () => env.runUntil(probeCluster(topology, { refresh: async () => {}, findings: [] }, call))
  return { env, replyMs, probe }
}

test('probes that follow each other closely still learn to wait for a slow master', async () => {
  for (const pauseMs of [0, 10, 50, 150, 500]) {
    const { env, probe } = setUp()
    for (let count = 0; count < 3; count++) await probe().then(() => env.advance(pauseMs))
    assert.equal((await probe()).shards.length, 2, `with pauses of ${pauseMs} ms`)
  }
})

test('they stop waiting for a master that has fallen silent', async () => {
  const { env, replyMs, probe } = setUp()
  await probe().then(() => env.advance(1_000))
  replyMs[1] = 3_600_000
  await probe()
  const startedAt = env.clock.now()
  assert.equal((await probe()).partial, true)
  assert.ok(env.clock.now() - startedAt < 400)
})
