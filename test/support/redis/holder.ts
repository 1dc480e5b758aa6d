/**
 * Acquires a lease through the store interface, prints the outcome and waits to be killed.
 * Usage: `node holder.js LIBRARY OPTIONS_JSON CLAIM_JSON`
 * The options select the topology: `port` (single server), `sentinels`, `ports` (Cluster), or `members` or
 * `clusters` (quorum).
 */
import { argv, stdout } from 'node:process'
import type { Claim } from '../../../src/store.js'
import { redisStore } from '../../../src/stores/redis.js'
import { CLIENTS } from '../servers/redis-clients.js'
import { CLUSTER_CLIENTS } from '../servers/redis-cluster-clients.js'
import { SENTINEL_CLIENTS } from '../servers/redis-sentinel-clients.js'
import { openClusterQuorum } from './cluster-quorum.js'
import { openQuorum } from './quorum.js'

const [, , name, optionsJson = '', claimJson = ''] = argv
const claim = JSON.parse(claimJson, (part, value) => (part === 'fenceFloor' ? BigInt(value) : value)) as Claim
const options = JSON.parse(optionsJson)

async function open() {
  if ('clusters' in options) return openClusterQuorum(options.clusters)
  if ('members' in options)
    return openQuorum(options.members, { trustRestart: true, prefix: options.prefix }, { memberTimeoutMs: 1_000 })
  const libraries = 'sentinels' in options ? SENTINEL_CLIENTS : 'ports' in options ? CLUSTER_CLIENTS : CLIENTS
  const client = await libraries.find((each) => each.name === name)?.open(options)
  if (!client) throw new Error(`no client library ${name}`)
  return redisStore(client, { trustRestart: true })
}

const store = await open()
const { kind } = await store.acquire(claim, { signal: new AbortController().signal })
stdout.write(`${kind}\n`)
setInterval(() => {}, 60_000)
