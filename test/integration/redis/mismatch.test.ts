/** Clients that disagree on `hashTag`, `maxTtlMs` or the members of a quorum are warned, and no others are. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { after, describe, type TestContext, test } from 'node:test'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { connect } from '../../../src/connect/index.js'
import type { Store } from '../../../src/store.js'
import { observedStore } from '../../../src/stores/observed.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import { faultyStore } from '../../../src/verification/faults/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { plainClaim } from '../../support/core/claims.js'
import { establishedRedis, type RedisServer, redisServer } from '../../support/servers/redis.js'
import { MINIMUM_ACL } from '../../support/servers/redis-acl.js'
import { IOREDIS } from '../../support/servers/redis-clients.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()
const call = () => ({ signal: new AbortController().signal })
const servers = await Promise.all([redisServer(), redisServer(), redisServer(), redisServer()])
const [a, b, c, d] = servers
after(() => Promise.all(servers.map((server) => server.end())))

type Access = { port: number; host?: string; username?: string; password?: string }

async function open(t: TestContext, { port, ...also }: Access, options: RedisOptions): Promise<Store> {
  const client = await IOREDIS.open({ port, connect: false, also: { lazyConnect: true, ...also } })
  const store = redisStore(client, { trustRestart: true, connectTimeoutMs: 20_000, ...options })
  t.after(() => store.close())
  return store
}
const at = ({ port }: RedisServer): Access => ({ port })

async function openQuorum(
  t: TestContext,
  prefix: string,
  members: readonly Access[],
  wrap = (store: Store) => store,
): Promise<Store> {
  const stores = await Promise.all(members.map((member) => open(t, member, { prefix })))
  const store = quorumStore(
    stores.map((each) => wrap(each)),
    { memberTimeoutMs: 10_000 },
  )
  t.after(() => store.close())
  // The quorum itself does not wait for a slow minority.
  await Promise.allSettled(stores.map((member) => member.probe(call())))
  return store
}

async function take(store: Store, name = randomUUID()) {
  const claim = { ...plainClaim(randomUUID(), { ttlMs: 1_000 }), key: { namespace: 'default', name } }
  const ttlMs = store.traits.ttlMaxMs < 30_000 ? 1_000 : 30_000
  const outcome = await store.acquire({ ...claim, ttlMs }, call())
  assert.ok(outcome.kind === 'granted', outcome.kind)
  return { ...claim, ttlMs, fence: outcome.fence }
}

const recorded = (server: RedisServer, key: string) =>
  until(`${key} is written`, async () => (await server.send('EXISTS', key)) === 1)

function warningsOf(store: Store): string[] {
  const messages: string[] = []
  store.onWarning?.(({ code, message }) => code === 'HOLDFAST_CONFIG_MISMATCH' && void messages.push(message))
  return messages
}

/** Checks the findings and the warnings, which must agree. */
async function assertMismatch(store: Store, expected: RegExp | null): Promise<void> {
  const { findings } = await store.probe(call())
  const found = findings.filter(({ level, message }) => level === 'warning' && message.includes('another client'))
  for (const messages of [found.map(({ message }) => message), warningsOf(store)]) {
    assert.equal(messages.length, expected ? 1 : 0, messages.join('\n'))
    if (expected) assert.match(messages[0] ?? '', expected)
  }
}

describe('one server', () => {
  for (const hashTag of [false, true]) {
    test(`hashTag ${hashTag}: a recent grant in the other layout is reported, and an old one is not`, async (t) => {
      const prefix = randomUUID()
      const counter = hashTag ? `${prefix}:fence` : `${prefix}:{leases}:fence`
      await take(await open(t, at(a), { prefix, hashTag: !hashTag }))
      await recorded(a, `${prefix}:clients`)
      // Earlier releases leave only the counter.
      await a.send('DEL', `${prefix}:clients`)
      await assertMismatch(await open(t, at(a), { prefix, hashTag }), hashTag ? /without hashTag/ : /with hashTag/)
      await a.send('DECRBY', counter, 31_000_000)
      await assertMismatch(await open(t, at(a), { prefix, hashTag }), null)
    })
  }

  test('a holder that only renews stays visible, and learns of a later client', async (t) => {
    const prefix = randomUUID()
    const holder = await open(t, at(a), { prefix, maxTtlMs: 1_000 })
    const warnings = warningsOf(holder)
    const held = await take(holder)
    const renewUntil = (what: string, isDone: () => Promise<boolean>) =>
      until(what, () => holder.renew(held, call()).then(isDone))
    await recorded(a, `${prefix}:fence`)
    await a.send('DEL', `${prefix}:clients`, `${prefix}:fence`)
    await renewUntil('the entry returns', async () => (await a.send('EXISTS', `${prefix}:clients`)) === 1)
    await renewUntil('the holder is warned', async () => {
      await take(await open(t, at(a), { prefix, hashTag: true }))
      return warnings.length > 0
    })
    assert.match(warnings[0] ?? '', /with hashTag: true/)
  })

  test('maxTtlMs is compared by value, and a client that only reads leaves no trace', async (t) => {
    const prefix = randomUUID()
    const checked = { prefix, trustRestart: false }
    await take(await open(t, at(a), { prefix }))
    await recorded(a, `${prefix}:clients`)
    await assertMismatch(await open(t, at(a), { ...checked, maxTtlMs: 2_000 }), /maxTtlMs 30,?000 instead of 2,?000/)
    await assertMismatch(await open(t, at(a), { ...checked, maxTtlMs: 30_000 }), null)
    await assertMismatch(await open(t, at(a), { prefix, maxTtlMs: 2_000 }), null)
    await assertMismatch(await open(t, at(a), { ...checked, prefix: randomUUID(), maxTtlMs: 2_000 }), null)
  })

  test('a migration that waits for maxTtlMs gets no warning', async (t) => {
    const prefix = randomUUID()
    const old = await open(t, at(a), { prefix, maxTtlMs: 1_000 })
    await take(old)
    await old.probe(call())
    await old.close()
    await until('the record expires', async () => (await a.send('EXISTS', `${prefix}:clients`)) === 0)
    await assertMismatch(await open(t, at(a), { prefix, trustRestart: false }), null)
  })

  test('the documented ACL is enough, and leases add no commands', async (t) => {
    const server = await redisServer()
    t.after(() => server.end())
    await server.send('ACL', 'SETUSER', 'leases', 'on', '>secret', ...MINIMUM_ACL)
    const access = { port: server.port, username: 'leases', password: 'secret' }
    const store = await open(t, access, { maxTtlMs: 60_000 })
    await take(store)
    await recorded(server, 'holdfast:clients')
    const record = await server.send('GET', 'holdfast:clients')
    for (let i = 0; i < 30; i++) await store.release(await take(store), call())
    assert.equal(await server.send('GET', 'holdfast:clients'), record)
    await assertMismatch(await open(t, access, { trustRestart: false }), /maxTtlMs/)
  })

  test('a denied or foreign key is skipped silently and left unchanged', async (t) => {
    const prefix = randomUUID()
    await a.send('ACL', 'SETUSER', 'narrow', 'on', '>secret', '+@all', '&*', `~${prefix}:[fl]*`)
    const denied = await open(t, { port: a.port, username: 'narrow', password: 'secret' }, { prefix })
    await take(denied)
    await assertMismatch(denied, null)
    for (const value of ['mine', 'hc1 {', 'hc1 [null]']) {
      await a.send('SET', `${prefix}:clients`, value)
      const store = await open(t, at(a), { prefix })
      await take(store)
      await assertMismatch(store, null)
      assert.equal(await a.send('GET', `${prefix}:clients`), value)
    }
  })

  test('show warns on stderr, and doctor reports a finding', async (t) => {
    const server = await establishedRedis()
    t.after(() => server.end())
    const url = `redis://127.0.0.1:${server.port}?max-ttl=60s`
    await take(await open(t, at(server), { maxTtlMs: 60_000 }))
    const [shown, agreeing] = await Promise.all(
      [`${url}&hash-tag=yes`, url].map((store) => cli.run(['show', '--store', store, 'k'])),
    )
    assert.match(shown?.stderr ?? '', /another client recently used this prefix without hash-tag=yes/)
    assert.doesNotMatch(agreeing?.stderr ?? '', /another client/)
    const { code, stdout } = await cli.run(['doctor', '--store', url.replace('60s', '2s')])
    assert.equal(code, 0)
    assert.match(stdout, /warning: .*another client recently used this prefix with max-ttl/)
  })
})

test('a Cluster compares maxTtlMs', async (t) => {
  const node = await redisServer({
    args: ['--cluster-enabled', 'yes', '--cluster-port', `${await freePort()}`, '--cluster-announce-ip', '127.0.0.1'],
  })
  t.after(() => node.end())
  await node.send('CLUSTER', 'ADDSLOTSRANGE', 0, 16383)
  await until('the cluster is up', async () => `${await node.send('CLUSTER', 'INFO')}`.includes('state:ok'))
  const url = `redis+cluster://127.0.0.1:${node.port}?connect-timeout=20s`
  const leases = await connect(`${url}&max-ttl=60s&trust-restart=yes`)
  t.after(() => leases.close())
  await leases.run('k', () => {})
  await until('the record is written', async () => `${await node.send('KEYS', '*:clients')}` !== '')
  const doctor = async (ttl: string) => (await cli.run(['doctor', '--store', `${url}&max-ttl=${ttl}`])).stdout
  assert.doesNotMatch(await doctor('60s'), /another client/)
  assert.match(await doctor('2s'), /warning: .*another client recently used this prefix with max-ttl/)
})

describe('a quorum', () => {
  /** Servers are known to be distinct once they have run at the same time, and uptime has a resolution of 1 s. */
  async function use(t: TestContext, members: readonly Access[], wrap?: (store: Store) => Store): Promise<string> {
    for (const server of servers)
      await until('a second of uptime', async () => !/uptime_in_seconds:0/.test(`${await server.send('INFO')}`))
    const prefix = randomUUID()
    await take(await openQuorum(t, prefix, members, wrap))
    await recorded(a, `${prefix}:clients`)
    return prefix
  }

  test('ABD is warned about ABC, also if that cannot reach B', async (t) => {
    for (const second of [at(b), { port: await freePort() }]) {
      const prefix = await use(t, [at(a), second, at(c)])
      await assertMismatch(
        await openQuorum(t, prefix, [a, b, d].map(at)),
        new RegExp(`including redis at .*:${c.port}`),
      )
    }
  })

  const wrappers: Record<string, (store: Store) => Store> = {
    observedStore: (store) => observedStore(store, () => {}),
    faultyStore: (store) => faultyStore(store),
    'a wrapper that copies options and results': (store) => ({
      ...observedStore(store, () => {}),
      probe: async ({ signal }) => ({ ...(await store.probe({ signal })) }),
    }),
  }
  for (const [name, wrap] of Object.entries(wrappers))
    test(`members are compared through ${name}`, async (t) => {
      const prefix = await use(t, [a, b, c].map(at), wrap)
      await assertMismatch(await openQuorum(t, prefix, [a, b, d].map(at), wrap), /different members/)
    })

  test('a different size is reported', async (t) => {
    const prefix = await use(t, [a, b, c].map(at))
    await assertMismatch(await openQuorum(t, prefix, servers.map(at)), /3 members instead of 4/)
  })

  test('order, aliases, an unreachable member and a restart cause no warning', async (t) => {
    const prefix = await use(t, [a, b, c].map(at))
    const aliases = [c, a, b].map(({ port }) => ({ port, host: 'localhost' }))
    await assertMismatch(await openQuorum(t, prefix, aliases), null)
    await assertMismatch(
      await openQuorum(t, prefix, aliases.with(0, { port: await freePort(), host: 'localhost' })),
      null,
    )
    await c.kill()
    await c.start()
    await assertMismatch(await openQuorum(t, prefix, aliases), null)
  })
})
