/** A client leaves a member that responds but cannot serve it, unless no other member can either. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { etcdMembers } from '../../../lab/torture/servers/etcd.js'
import { Network, UNDISTURBED } from '../../../lab/torture/servers/network.js'
import { temporaryDirectory } from '../../../lab/torture/servers/process.js'
import { createLeases, type Lease, type Leases } from '../../../src/index.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { type EtcdOptions, etcdStore } from '../../../src/stores/etcd.js'
import { routingProxy, tcpProxy } from '../../../src/verification/faults/tcp-proxy.js'
import { grpcProxy } from '../../support/etcd/proxy.js'
import { controlDisks, STALLED } from '../../support/etcd/slow-disk.js'
import { TESTS_A_DEADLINE } from '../../support/host/stalls.js'
import { EtcdCluster, type EtcdClusterOptions, etcdCluster } from '../../support/servers/etcd.js'
import { until } from '../../support/waiting/until.js'

const DEFAULT_TTL_MS = 10_000
const LATENCY_MS = 60
const LONG_LEASES = { ttlMs: 60_000, renewEveryMs: 500, callTimeoutMs: 1_000 }
const LOGINS = 'grpc_server_started_total{grpc_method="Authenticate"'

const setSyncMs = controlDisks()

/** Returns a cluster of three, and its members with the leader last. */
async function startCluster(t: TestContext, options: EtcdClusterOptions) {
  const cluster = await etcdCluster({ members: 3, ...options })
  t.after(() => cluster.end())
  const leader = await cluster.leader()
  return { cluster, members: [...cluster.members.filter((member) => member !== leader), leader] }
}

async function startWithLearner(t: TestContext) {
  const home = temporaryDirectory('etcd')
  const [voter, learner] = await etcdMembers(home, 2, ['--unsafe-no-fsync', '--strict-reconfig-check=false'])
  const cluster = new EtcdCluster(home, [voter], undefined)
  t.after(() => learner.kill().then(() => cluster.end()))
  await voter.start(`--initial-cluster=m0=${voter.peerUrl}`)
  await cluster.ready()
  await cluster.ctl('member', 'add', 'm1', '--learner', `--peer-urls=${learner.peerUrl}`)
  await learner.start('--initial-cluster-state=existing')
  await until('the learner has joined', async () => (await learner.post('maintenance/status', {})).isLearner === true)
  return { cluster, voter, learner }
}

/** The client tries the endpoints in the given order. */
function openLeases(t: TestContext, options: EtcdOptions, leasesOptions = {}): Leases {
  const system = systemEnvironment()
  const environment = { ...system, random: Object.create(system.random, { next: { value: () => 0 } }) }
  const store = etcdStore({ ...options, environment })
  t.after(() => store.close())
  return createLeases(store, { onWarning() {}, ...leasesOptions })
}

/** Acquires four leases at different times, so that their keep-alives leave the connection no long silence. */
async function holdLeases(leases: Leases): Promise<Lease[]> {
  const held: Lease[] = []
  for (const key of ['a', 'b', 'c', 'd']) {
    held.push(await leases.acquire(key))
    await sleep(700)
  }
  return held
}

/** Starts ten locks a second for a whole TTL. Asserts that no lease was lost, and that the last locks succeeded. */
async function assertKeepsWorking(leases: Leases, held: readonly Lease[]): Promise<void> {
  const locks: Promise<boolean>[] = []
  for (const endsAt = performance.now() + DEFAULT_TTL_MS; performance.now() < endsAt; await sleep(100)) {
    const lock = leases.run(`load ${locks.length}`, () => true)
    locks.push(Promise.race([lock.catch(() => false), sleep(DEFAULT_TTL_MS, false, { ref: false })]))
  }
  const lost = held.filter((lease) => !lease.held).map(({ key }) => key)
  assert.deepEqual(lost, [])
  assert.deepEqual(await Promise.all(locks.slice(-10)), Array(10).fill(true))
}

/** Sends each new connection to the next port, starting with the first. */
async function loadBalancer(t: TestContext, ports: readonly number[]): Promise<string> {
  let count = 0
  const nextPort = () => ports[count++ % ports.length]
  const { clock } = systemEnvironment()
  const proxy = await routingProxy(clock, (link) => link.route({ host: '127.0.0.1', port: nextPort() }), LATENCY_MS)
  t.after(() => proxy.close())
  return `http://127.0.0.1:${proxy.port}`
}

/** Makes a proxy hold back every request but keep-alives until the promise has resolved. */
const stallingDisk = (stall: () => Promise<void> | undefined) => ({
  pass: async (method: string) => (method === 'LeaseKeepAlive' ? undefined : stall()),
})

function relayedNetwork(t: TestContext): Network {
  const network = new Network()
  t.after(() => network.close())
  return network
}

describe('one member cannot serve', { concurrency: true }, () => {
  test('the clients of a follower whose disk stalls keep their leases', TESTS_A_DEADLINE, async (t) => {
    const { cluster, members } = await startCluster(t, { syncs: true, auth: true })
    const proxies = await Promise.all(members.map(({ port }) => tcpProxy({ port, latencyMs: LATENCY_MS })))
    t.after(() => Promise.all(proxies.map((proxy) => proxy.close())))
    // The others are slow to connect at first, so that the client is sure to start with the follower.
    for (const proxy of proxies.slice(1)) proxy.hang()
    const leases = openLeases(t, { ...cluster.options, endpoints: proxies.map(({ port }) => cluster.urlOf(port)) })
    const held = await holdLeases(leases)
    for (const proxy of proxies) proxy.heal()
    setSyncMs(members[0], STALLED)
    // A write makes the follower sync. Without other calls, only the renewals can reveal the fault.
    await leases.tryRun('write', () => {}).catch(() => {})
    await sleep(DEFAULT_TTL_MS / 2)
    await assertKeepsWorking(leases, held)
  })

  test('a client behind a load balancer leaves a member that is cut off', TESTS_A_DEADLINE, async (t) => {
    const network = relayedNetwork(t)
    const { cluster, members } = await startCluster(t, { network, auth: true })
    const [cutOff, ...others] = members
    // The first attempt to find another member reaches the same one.
    const ports = [cutOff, cutOff, ...others].map(({ port }) => port)
    const leases = openLeases(t, { ...cluster.options, endpoints: await loadBalancer(t, ports) })
    const held = await holdLeases(leases)
    network.apply((from, to) => (from === cutOff || to === cutOff ? Infinity : 0))
    await assertKeepsWorking(leases, held)
  })

  test('a client uses a voting member instead of a learner', async (t) => {
    const { cluster, voter, learner } = await startWithLearner(t)
    const distant = await tcpProxy({ port: voter.port, latencyMs: LATENCY_MS })
    t.after(() => distant.close())
    const open = (endpoints) => openLeases(t, { endpoints }, { ttlMs: 60_000 })

    const listed = open([learner, distant].map(({ port }) => cluster.urlOf(port)))
    assert.deepEqual(await listed.tryRun('listed', () => 'done'), { ran: true, value: 'done' })

    const balanced = open(await loadBalancer(t, [learner.port, voter.port]))
    await assert.rejects(balanced.tryAcquire('balanced'), /not supported for learner/)
    assert.ok(await balanced.tryAcquire('balanced'))
  })
})

describe('the search for a better member does no harm', { concurrency: true }, () => {
  // A proxy imitates such a member. It still refuses a read without a token, and so seems to serve.
  test('a client leaves a member that is being defragmented', TESTS_A_DEADLINE, async (t) => {
    const cluster = await etcdCluster({ auth: true })
    t.after(() => cluster.end())
    let isDefragmenting = false
    const gate = { pass: async (_method, { token }) => token && isDefragmenting && new Promise(() => {}) }
    const [first, second] = [await grpcProxy(t, cluster.port, {}, gate), await tcpProxy({ port: cluster.port })]
    t.after(() => second.close())
    second.refuse()
    const endpoints = [first.endpoints, cluster.urlOf(second.port)]
    const leases = openLeases(t, { ...cluster.options, endpoints }, { ttlMs: 60_000, callTimeoutMs: 3_000 })
    await leases.acquire('key')
    second.heal()
    isDefragmenting = true
    await until('a read succeeds', async () => (await leases.inspect('key')) !== null, DEFAULT_TTL_MS)
  })

  test('a client does not move to another cluster that it has not checked', TESTS_A_DEADLINE, async (t) => {
    const [ours, foreign] = await Promise.all([etcdCluster(), etcdCluster()])
    const toForeign = await tcpProxy({ port: foreign.port })
    t.after(() => Promise.all([ours.end(), foreign.end(), toForeign.close()]))
    toForeign.refuse()
    await openLeases(t, ours.options, LONG_LEASES).acquire('key')
    let stall: Promise<void> | undefined
    const toOurs = await grpcProxy(
      t,
      ours.port,
      {},
      stallingDisk(() => stall),
    )
    const leases = openLeases(t, { endpoints: [toOurs.endpoints, foreign.urlOf(toForeign.port)] }, LONG_LEASES)
    await holdLeases(leases)
    toForeign.heal()
    stall = sleep(4_000)
    await stall
    await sleep(1_000)
    assert.equal(await leases.tryAcquire('key'), null)
  })

  test('a learner of another cluster is reported', async (t) => {
    const [{ learner }, ours] = await Promise.all([startWithLearner(t), etcdCluster()])
    t.after(() => ours.end())
    const leases = openLeases(t, { endpoints: [ours.port, learner.port].map((port) => ours.urlOf(port)) })
    const isReported = (error) => /belong to different clusters/.test(error.message)
    await until('the mismatch is reported', () => leases.inspect('key').then(() => false, isReported))
  })
})

describe('no member can serve', { concurrency: true }, () => {
  /** Asserts that an outage costs neither a lease nor a login. */
  async function assertStays(cluster: EtcdCluster, leases: Leases, outage: () => Promise<void>): Promise<void> {
    const held = await holdLeases(leases)
    const logins = await cluster.metric(LOGINS)
    assert.ok(logins > 0)
    await outage()
    await until('every lease is renewed', () => Promise.all(held.map((lease) => lease.renew())).then(() => true))
    await sleep(1_500)
    assert.equal(await cluster.metric(LOGINS), logins)
  }

  // Proxies imitate the stall. A real one sometimes blocks keep-alives too, and a client leaves any silent member.
  test('a stall of all disks causes no login', TESTS_A_DEADLINE, async (t) => {
    const cluster = await etcdCluster({ auth: true })
    t.after(() => cluster.end())
    let stall: Promise<void> | undefined
    const gate = stallingDisk(() => stall)
    const proxies = [await grpcProxy(t, cluster.port, {}, gate), await grpcProxy(t, cluster.port, {}, gate)]
    const endpoints = proxies.map((proxy) => proxy.endpoints)
    const leases = openLeases(t, { ...cluster.options, endpoints }, LONG_LEASES)
    await assertStays(cluster, leases, () => {
      stall = sleep(3_500)
      return stall
    })
    assert.ok(
      proxies.every((proxy) => proxy.count('Range') > 0),
      'the client has compared the members',
    )
  })

  test('a long election causes no login behind a single address', TESTS_A_DEADLINE, async (t) => {
    const network = relayedNetwork(t)
    // A follower that is cut off answers nothing until its election timeout, which by default takes up to 2 s.
    // A client reconnects after 2 s of silence, so the test needs a shorter timeout.
    const args = ['--heartbeat-interval=50', '--election-timeout=500']
    const { cluster, members } = await startCluster(t, { network, auth: true, args })
    const leases = openLeases(t, { ...cluster.options, endpoints: cluster.urlOf(members[0].port) }, LONG_LEASES)
    await assertStays(cluster, leases, async () => {
      network.apply(() => Infinity)
      await sleep(4_000)
      network.apply(UNDISTURBED)
    })
  })
})
