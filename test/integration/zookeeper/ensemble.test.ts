/** Conformance and member failures on a three-member ensemble with TLS, authentication and a chroot. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe, it, test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import { getChildren, getData } from '../../../src/stores/zookeeper/client/messages.js'
import { keyPath } from '../../../src/stores/zookeeper/keys.js'
import { type ZookeeperOptions, zookeeperStore } from '../../../src/stores/zookeeper.js'
import { conformance } from '../../../src/verification/conformance/index.js'
import { plainClaim } from '../../support/core/claims.js'
import { IS_SAMPLE } from '../../support/host/sample.js'
import { zookeeperEnsemble } from '../../support/servers/zookeeper-ensemble.js'
import { until } from '../../support/waiting/until.js'
import { zookeeperHarness } from '../../support/zookeeper/harness.js'
import { outage } from '../../support/zookeeper/outage.js'
import { rawClient } from '../../support/zookeeper/raw.js'

// A leader whose followers fail to connect waits for initLimit ticks, which must be well below the TTL of the leases.
const ensemble = await zookeeperEnsemble(
  { tls: true, tickMs: 1_000, settings: ['initLimit=6'] },
  { proxyLastMember: true },
)
after(() => ensemble.end())
const auth = { user: 'app', password: 'never shown' }
const tls = { ca: ensemble.members.map(({ certificates }) => certificates?.ca ?? '') }
const storeOptions = { servers: `${ensemble.servers}/some/where`, auth, tls }
const [direct, , proxied] = ensemble.members
assert.ok(direct && proxied)

const opensSession = async (member: typeof direct) => {
  await (await rawClient(member, auth)).close()
  return true
}

// A cold JVM can take seconds for its first TLS handshake.
await Promise.all(ensemble.members.map((member) => until('the member accepts TLS', () => opensSession(member), 60_000)))

const checks: [string, () => Promise<void>][] = []
const harness = zookeeperHarness('three members', direct, { ...storeOptions, sessionTimeoutMs: 20_000 })
await conformance({ ...harness, ttlMs: 3_000, slackMs: 1_000, test: (name, run) => checks.push([name, run]) })
describe('conformance', { concurrency: 8 }, () => {
  // A sample runs every fourth check. conformance.test.ts runs all of them on one server.
  for (const [name, run] of checks.filter((_, index) => !IS_SAMPLE || index % 4 === 0)) it(name, run)
})

test('other users cannot access the znodes', async () => {
  const [other, stranger] = [await rawClient(direct, { user: 'app', password: 'guessed' }), await rawClient(direct)]
  for (const raw of [other, stranger]) {
    await assert.rejects(raw.send(getChildren('/some/where/holdfast')), /permission denied/)
    await raw.close()
  }
  const store = zookeeperStore({ ...storeOptions, auth: { user: 'app', password: 'guessed' } })
  await assert.rejects(createLeases(store).acquire('k'), (error: Error) => {
    assert.match(error.message, /permission denied.*check the user name and password/)
    assert.doesNotMatch(error.message, /guessed|never shown|\n/)
    return true
  })
  await store.close()
})

test('distinguishes a TLS mismatch from an untrusted certificate', async () => {
  const open = (options: Partial<ZookeeperOptions>) =>
    createLeases(zookeeperStore({ servers: direct.address, ...options }), { callTimeoutMs: 5_000 })
  const plainPort = /clientPort=(\d+)/.exec(readFileSync(join(direct.home, 'zoo.cfg'), 'utf8'))?.[1]
  for (const [options, expected] of [
    [{}, /closed the connection during the handshake .*require TLS/],
    [{ tls: true }, /self-signed certificate|unable to/],
    [{ tls, servers: `127.0.0.1:${plainPort}` }, /TLS|SSL/],
  ] as const) {
    const leases = open(options)
    await assert.rejects(leases.acquire('k'), ({ message }: Error) => {
      assert.match(message, expected)
      assert.ok(!message.includes('\n'), message)
      return true
    })
    await leases.close()
  }
})

test('a member that lags catches up before it answers', async (t) => {
  const open = ({ address }: typeof direct) => {
    const store = zookeeperStore({ ...storeOptions, servers: `${address}/some/where`, sessionTimeoutMs: 20_000 })
    t.after(() => store.close())
    return store
  }
  const call = { signal: new AbortController().signal }
  const claim = plainClaim('holder', { key: { namespace: 'lagging', name: 'k' }, ttlMs: 20_000 })
  const { key } = claim
  const hasAny = async (items) => !(await items.next()).done
  const reads = Object.entries({
    inspect: (store) => store.inspect(key, call),
    list: (store) => hasAny(store.list(key.namespace, '', call)),
    peekRecord: async (store) => (await store.peekRecord(key, call)).length,
    listRecords: (store) => hasAny(store.listRecords({ ...key, nameIncludes: '', valuePrefix: '' }, call)),
    revoke: async (store) => (await store.revoke(key, { force: false }, call)).kind !== 'absent',
  })
  // A session's requests run in order, so one read's sync would also serve the others.
  const [writer, readers] = [open(direct), reads.map(() => open(proxied))]
  for (const store of [writer, ...readers])
    await until('the store has connected', async () => (await store.inspect(key, call)) === null)
  const heal = () => ensemble.links.map((link) => link.heal())
  t.after(heal)
  for (const link of ensemble.links) link.hang()
  const { fence } = await writer.acquire(claim, call)
  await writer.writeRecord({ ...claim, fence }, { value: 'new', retainMs: 60_000 }, call)
  const healing = setTimeout(heal, 500)
  t.after(() => clearTimeout(healing))
  await Promise.all(reads.map(async ([name, read], i) => assert.ok(await read(readers[i]), `${name} is out of date`)))
})

test('a holder connected only to a partitioned member loses the lease before the key is freed', async (t) => {
  const timeout = { sessionTimeoutMs: 4_000 }
  const cutOff = createLeases(
    zookeeperStore({ ...storeOptions, ...timeout, servers: `${proxied.address}/some/where` }),
    {
      ttlMs: 4_000,
      callTimeoutMs: 2_000,
    },
  )
  const others = Array.from({ length: 6 }, () =>
    createLeases(zookeeperStore({ ...storeOptions, sessionTimeoutMs: 15_000 }), { ttlMs: 15_000 }),
  )
  const admin = await rawClient(direct, auth)
  t.after(() => Promise.allSettled([admin, cutOff, ...others].map((each) => each.close())))
  const key = { namespace: 'default', name: 'cut off' }
  const lease = await cutOff.acquire(key.name)
  const kept = await Promise.all(others.map((leases, number) => leases.acquire(`kept ${number}`)))
  const parentPath = keyPath('/some/where/holdfast', key)
  const path = `${parentPath}/${(await admin.children(parentPath))[0]}`
  let [stoppedAt, freedAt] = [0, 0]
  lease.signal.throwIfAborted()
  lease.signal.addEventListener('abort', () => {
    stoppedAt = performance.now()
  })
  await admin.client.watch(getData(path, true), 'data', path, () => {
    freedAt = performance.now()
  })
  const broken = [...ensemble.links]
  const heal = () => {
    for (const link of broken.splice(0)) {
      link.heal()
      // Connections that lost data stay half-open, and ZooKeeper never times out those used for elections.
      link.cut()
    }
  }
  t.after(heal)
  for (const link of broken) link.hole()
  await until('the lease is lost and the key is freed', async () => stoppedAt > 0 && freedAt > 0, 60_000)
  assert.ok(stoppedAt < freedAt, `the lease stayed valid for ${stoppedAt - freedAt} ms after the key was freed`)
  // Clients configured with all members fail over and keep their leases.
  await until('their leases are renewed', () => Promise.all(kept.map((each) => each.renew())).then(() => true))
  assert.deepEqual(
    kept.map(({ signal }) => signal.reason?.message),
    kept.map(() => undefined),
  )
  heal()
  await Promise.all(kept.map((each) => each.release()))
  // The member calls itself a follower until it notices the partition, but a new session needs the leader.
  await until('the member rejoins', () => opensSession(proxied), 60_000)
})

test('killing the leader and restarting a member preserves leases and mutual exclusion', async () => {
  const { lost, overlaps, fencesGrow, sessions } = await outage(ensemble, storeOptions, 8, 1)
  assert.deepEqual({ lost, overlaps, fencesGrow }, { lost: [], overlaps: 0, fencesGrow: true })
  assert.equal(sessions, 8, 'a session was not resumed')
})
