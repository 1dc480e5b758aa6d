/** A takeover before each request, and a failure of each, on one server and on a quorum. */
import { after, describe } from 'node:test'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import { failureTests } from '../../support/checks/failure-steps.js'
import { call, throughProxies } from '../../support/checks/stepped-store.js'
import { takeoverTests } from '../../support/checks/takeover-steps.js'
import { IS_SAMPLE } from '../../support/host/sample.js'
import { openQuorum, volatileServers, waitForAllVotes } from '../../support/redis/quorum.js'
import { redisServer } from '../../support/servers/redis.js'
import { IOREDIS } from '../../support/servers/redis-clients.js'
import { until } from '../../support/waiting/until.js'

const servers = await volatileServers(3)
const [master] = servers
await master.send('CONFIG', 'SET', 'repl-diskless-sync-delay', '0')
const replica = await redisServer({ args: ['--replicaof', '127.0.0.1', String(master.port)] })
after(() => Promise.all([...servers, replica].map((server) => server.end())))
await until('the replica acknowledges writes', async () => Number(await master.send('WAIT', 1, 100)) === 1)

const BASE = { trustRestart: true, maxTtlMs: 60_000, connectTimeoutMs: 20_000 }

const single = (options: RedisOptions) =>
  throughProxies([master.port], async ([port]) => {
    const client = await IOREDIS.open({ port, connect: false, also: { lazyConnect: true } })
    return redisStore(client, { ...BASE, ...options })
  })

const QUORUM = { ...BASE, prefix: 'quorum' }
const quorum = throughProxies(
  servers.map(({ port }) => port),
  (ports) => openQuorum(ports, QUORUM, { memberTimeoutMs: 5_000 }).then(waitForAllVotes),
)
const clients = await Promise.all(servers.map(({ port }) => IOREDIS.open({ port })))
const members = clients.map((client) => redisStore(client, QUORUM))
after(async () => {
  await Promise.all(members.map((member) => member.close()))
  for (const client of clients) IOREDIS.close(client)
})

const RAISE = `
if (tonumber(redis.call('GET', KEYS[1])) or 0) < tonumber(ARGV[1]) then redis.call('SET', KEYS[1], ARGV[1]) end`

/**
 * Removes all of the key's grants, and raises every counter to the highest. An attempt can count a vote that has been
 * removed. If another vote remained or a counter lagged, it could keep a lease with an old token, depending on the
 * order of the replies. `test/unit/quorum/forced-revocation.test.ts` covers that exception to I6.
 */
async function evict(key) {
  // The requests that have passed the gate must take effect first.
  await Promise.all(clients.map((client) => client.ping()))
  await Promise.all(members.map((member) => member.revoke(key, { force: true }, call)))
  const counters = await Promise.all(clients.map((client) => client.get('quorum:fence')))
  await Promise.all(clients.map((client) => client.eval(RAISE, 1, 'quorum:fence', Math.max(...counters.map(Number)))))
}

const SETUPS = {
  'one server': single({}),
  'plain keys': single({ prefix: 'mapped', plainKey: (key) => `lock:${key}` }),
  'waiting for a replica': single({ waitReplicas: 1 }),
  'a quorum': async (gate, t) => ({ ...(await quorum(gate, t)), evict }),
}
/** CI leaves out the operations that are one script, and the options that change only a script's arguments. */
const SAMPLES = {
  'one server': /^hand over|^a wait|^a release:|^an acquisition/,
  'plain keys': /^(?:acquire|release|revoke a grant): a rival takes|^a release:|^an acquisition/,
  'waiting for a replica': /^(?:acquire|renew|write a record|adopt): a rival takes|^an acquisition/,
  'a quorum':
    /^(?:acquire|renew|release|write a record|revoke a grant|adopt): a rival takes|given up|^a release:|^an acq/,
}
for (const [name, setUp] of Object.entries(SETUPS))
  describe(name, { concurrency: 6 }, () => {
    const selection = IS_SAMPLE ? { only: SAMPLES[name] } : {}
    takeoverTests(setUp, selection)
    failureTests(setUp, selection)
  })
