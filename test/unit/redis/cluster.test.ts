/** Probing a Cluster and confirming its masters, in virtual time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { sleep } from '../../../src/index.js'
import type { ClusterSource } from '../../../src/stores/redis/cluster/drivers.js'
import { probeCluster } from '../../../src/stores/redis/cluster/probe.js'
import { ClusterStore } from '../../../src/stores/redis/cluster/store.js'
import { validateOptions } from '../../../src/stores/redis/options.js'
import { plainClaim } from '../../support/core/claims.js'
import { ScriptedServer } from '../../support/redis/scripted-server.js'

function setUp() {
  const env = virtualEnvironment('probe')
  const replyMs = [1, 400]
  const nodes = replyMs.map((_, port) => {
    const inspect = () => sleep(env.clock, replyMs[port]).then(() => ({ runId: `run ${port}`, findings: [] }))
    return { address: { host: 'master', port }, connections: { use: async () => ({ inspect }) } }
  })
  const topology = { clock: env.clock, masters: async () => nodes, describeForeignSeeds: async () => [] }
  const call = { signal: new AbortController().signal, asMember: true }
  const mismatch = { refresh: async () => {}, findings: [] }
  const probe = () => env.runUntil(probeCluster(topology, mismatch, call, async () => undefined))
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

const CALL = { signal: new AbortController().signal }
const CLAIM = plainClaim('owner', { ttlMs: 30_000 })
const INFO = 'run_id:abc\nrole:master\ncluster_enabled:1\nmaxmemory_policy:noeviction\nconnected_slaves:1'
const UNCONFIRMED = { effect: 'unknown', message: /could not confirm the master/ }
const CONTRADICTED = { effect: 'unknown', message: /could not confirm the master n:1: .*does not list it as a master/ }
const [OWNER, REPLICA, OUTSIDER, ALIAS] = [1, 6, 7, 11]

interface NodeView {
  epoch: number
  /** The ports of each shard, with its master first. The first shard serves the key of `CLAIM`. */
  shards: number[][]
  redirect?: Error
}

/** Nodes that grant every request, with their port as the token. Port 11 is another address of the node on port 1. */
function cluster({ masters = 3, seeds = [OWNER], waitReplicas = 0 } = {}) {
  const env = virtualEnvironment('cluster')
  const witnesses = [2, 3, 4, 5].slice(0, masters - 1)
  const shardsWith = (first: number[]) => [first, ...witnesses.map((port) => [port])]
  const views: NodeView[] = Array.from({ length: 8 }, () => ({ epoch: 1, shards: shardsWith([OWNER, REPLICA]) }))
  const rangeOf = (ports: number[], i: number) => [
    ...(i === 0 ? [masters, 16_383] : [i, i]),
    ...ports.map((port) => ['n', port, `id ${port % 10}`]),
  ]
  const answer = (port: number, [command, subcommand]: readonly string[]) => {
    const { epoch, shards, redirect } = views[port]
    if (command === 'CLUSTER') return subcommand === 'SLOTS' ? shards.map(rangeOf) : `cluster_current_epoch:${epoch}`
    if (command === 'EVALSHA') return redirect ?? `ok\ng ${port}`
    return { INFO, TIME: [Math.floor(env.clock.wall() / 1_000), 0], CONFIG: [], WAIT: 0 }[command] ?? null
  }
  const nodes = views.map((_, port) => new ScriptedServer(env.clock, (command) => answer(port, command)))
  const source: ClusterSource = {
    seeds: seeds.map((port) => ({ host: 'n', port })),
    node: ({ port }) => ({ location: `n:${port}`, connect: nodes[port % 10].connect }),
    translate: (address) => address,
  }
  const store = new ClusterStore(source, validateOptions({ environment: env, trustRestart: true, waitReplicas }))
  const warnings: string[] = []
  store.onWarning(({ message }) => void warnings.push(message))
  async function grantingNode() {
    const outcome = await env.runUntil(store.acquire(CLAIM, CALL))
    return outcome.kind === 'granted' && Number(outcome.fence)
  }
  /** Only the nodes in `informed` learn of the new first shard. */
  function failOver(informed = [...witnesses, REPLICA], shard = [REPLICA, OWNER]) {
    for (const port of informed) views[port] = { epoch: 2, shards: shardsWith(shard) }
  }
  const probe = () => env.runUntil(store.probe(CALL))
  return { env, views, nodes, witnesses, store, warnings, grantingNode, failOver, probe }
}

test('a grant fails if the other masters promptly answer that its master has been replaced', async () => {
  // The former master is either missing from their maps, or has become a replica.
  for (const shard of [[REPLICA], [REPLICA, OWNER]]) {
    const { env, warnings, grantingNode, failOver } = cluster()
    assert.equal(await grantingNode(), OWNER)
    failOver(undefined, shard)
    await env.advance(1_000)
    await assert.rejects(grantingNode(), CONTRADICTED)
    assert.equal(await grantingNode(), REPLICA)
    assert.deepEqual(warnings, [])
  }
})

test('of five masters, one that has missed the failover cannot confirm the former master', async () => {
  const { env, grantingNode, failOver } = cluster({ masters: 5 })
  assert.equal(await grantingNode(), OWNER)
  failOver([3, 4, 5, REPLICA])
  await env.advance(1_000)
  await assert.rejects(grantingNode(), CONTRADICTED)
})

test('a confirmation counts from when the other masters were asked, however late they replied', async () => {
  const { env, nodes, witnesses, grantingNode, failOver, probe } = cluster()
  await probe()
  await env.advance(2_000)
  for (const port of witnesses) nodes[port].replyMs = 800
  env.clock.timer(400, () => failOver())
  assert.equal(await grantingNode(), OWNER)
  await env.advance(400)
  await assert.rejects(grantingNode(), CONTRADICTED)
})

test('a master whose pending answer is too old for a slow grant is asked again', async () => {
  const { env, nodes, witnesses, warnings, grantingNode, probe } = cluster()
  await probe()
  await env.advance(2_000)
  nodes[OWNER].replyMs = 1_200
  for (const port of [...witnesses, REPLICA]) nodes[port].replyMs = 1_400
  env.clock.timer(1_300, () => {
    for (const port of witnesses) nodes[port].replyMs = 1
  })
  assert.equal(await grantingNode(), OWNER)
  assert.deepEqual(warnings, [])
})

test('a master does not confirm itself under another address', async () => {
  const { env, nodes, witnesses, grantingNode, failOver } = cluster()
  await grantingNode()
  for (const port of witnesses) nodes[port].isDown = true
  failOver([OWNER, REPLICA], [ALIAS])
  await env.advance(2_000)
  nodes[OWNER].replyMs = 50
  // The replica's map arrives before the grant.
  await assert.rejects(grantingNode(), UNCONFIRMED)
})

test('a node that is in no slot map can grant only while it imports the slot', async () => {
  const { views, grantingNode } = cluster({ seeds: [OWNER, OUTSIDER] })
  views[OWNER].redirect = new Error(`ASK 1 n:${OUTSIDER}`)
  assert.equal(await grantingNode(), OUTSIDER)
  views[OWNER].redirect = new Error(`MOVED 1 n:${OUTSIDER}`)
  await assert.rejects(grantingNode(), UNCONFIRMED)
})

test("the other masters' confirmation does not make up for a replica's", async () => {
  const { nodes, witnesses, grantingNode } = cluster({ waitReplicas: 1 })
  for (const port of witnesses) nodes[port].replyMs = 50
  await assert.rejects(grantingNode(), { effect: 'unknown', message: /only 0 of 1 replicas/ })
})

test('the map of a former master does not lead the store back to it', async () => {
  const { env, warnings, grantingNode, failOver, probe } = cluster({ seeds: [2] })
  failOver()
  // Each probe asks the next node for the map.
  for (let i = 0; i < 8; i++) {
    assert.equal((await probe()).shards?.[0].location, `n:${REPLICA}`)
    assert.equal(await grantingNode(), REPLICA)
    await env.advance(100)
  }
  assert.deepEqual(warnings, [])
})

test('masters that are an epoch behind can confirm a master that has not changed', async () => {
  const { views, warnings, grantingNode } = cluster()
  views[OWNER].epoch++
  assert.equal(await grantingNode(), OWNER)
  assert.deepEqual(warnings, [])
})

test('a call finds the successor of a dead master, although the first nodes that it asks have not heard', async () => {
  const { nodes, warnings, grantingNode, failOver } = cluster({ masters: 5, seeds: [2] })
  nodes[OWNER].isDown = true
  failOver([4, 5, REPLICA])
  assert.equal(await grantingNode(), REPLICA)
  assert.deepEqual(warnings, [])
})

test('a waiter is woken once it has followed its key to a new master, unless it has left meanwhile', async () => {
  const { env, nodes, store, grantingNode, failOver, probe } = cluster()
  const woken: string[] = []
  const watch = (owner: string) => env.runUntil(store.watch({ ...CLAIM, owner }, () => void woken.push(owner), CALL))
  const [leaving] = [await watch('leaves'), await watch('stays')]
  failOver([OWNER, 2, 3, REPLICA])
  await probe()
  nodes[REPLICA].replyMs = 50
  env.clock.timer(25, () => leaving.close())
  await grantingNode()
  await env.advance(100)
  assert.deepEqual(woken, ['stays'])
  // Another move would wake a listener that was left on the new master.
  failOver([OWNER, 2, 3, REPLICA], [OWNER, REPLICA])
  await probe()
  await grantingNode()
  await env.advance(1_000)
  assert.deepEqual(woken, ['stays', 'stays'])
})

test('a seed that is down, has no slots yet or is an alias causes no warning', async () => {
  const { views, nodes, warnings, probe } = cluster({ seeds: [OWNER, 5, OUTSIDER, ALIAS] })
  nodes[5].isDown = true
  views[OUTSIDER].shards = []
  const { findings } = await probe()
  const isExpected = /trustRestart is set|failover can lose/
  assert.deepEqual(
    findings.filter(({ level, message }) => level !== 'info' && !isExpected.test(message)),
    [],
  )
  assert.deepEqual(warnings, [])
})
