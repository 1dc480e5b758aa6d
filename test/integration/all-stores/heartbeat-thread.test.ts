/**
 * `heartbeat: 'thread'` on every store, nearby and at a round trip of 60 ms. A child process holds the leases and
 * blocks its event loop, and this process competes for them. All stores go through each step together.
 */

import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { hostList } from '../../../lab/torture/deployments/deployment.js'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { MASTER, sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { connect } from '../../../src/connect/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { IS_SAMPLE, sampledStores } from '../../support/host/sample.js'
import { CAS_SERVERS } from '../../support/servers/cas.js'
import { etcdCluster } from '../../support/servers/etcd.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'
import { blockUntil, hostMs } from '../../support/thread/workers.js'

/** With the heartbeat below, this leaves almost 4 s for a stall of the machine. */
const TTL_MS = 5_000
const MAX_BLOCKED_MS = 5 * TTL_MS
const OPTIONS = { ttlMs: TTL_MS, renewEveryMs: 1_000, callTimeoutMs: 3_000, waitForStore: true }
const WAIT = { waitMs: 120_000 }
const MAX_TTL = `max-ttl=${TTL_MS}ms`
const TRUST = `trust-restart=yes&${MAX_TTL}`

delete process.env.HOLDFAST_TTL_WARNINGS

const directory = mkdtempSync(join(tmpdir(), 'holdfast-thread-'))
const casServers = await Promise.all(
  sampledStores(CAS_SERVERS).map(async ([name, start]) => ({ name, server: await start() })),
)
const servers = await Promise.all([
  postgresServer(),
  mariadbServer(),
  etcdCluster(),
  zookeeperServer(),
  sentinelSet({ downAfterMs: 60_000 }),
  redisCluster({ replicas: false, nodeTimeoutMs: 60_000 }),
  ...[1, 2, 3].map(() => redisServer()),
])
const [postgres, mysql, etcd, zookeeper, sentinel, cluster, ...redis] = servers
await Promise.all([allowBothKinds(postgres), allowBothKinds(mysql)])
const redisUrls = redis.map(({ port }) => `redis://127.0.0.1:${port}?${TRUST}`)

/** The clients of these stores choose their own addresses, or use none, so there is no proxy for them. */
const DIRECT = {
  sqlite: [`sqlite:${join(directory, 'leases.db')}`],
  sentinel: [`redis+sentinel://${hostList(sentinel.sentinels)}/${MASTER}?${TRUST}`],
  cluster: [`redis+cluster://${hostList(cluster.servers)}?${TRUST}`],
}
const PROXIED = {
  redis: redisUrls.slice(0, 1),
  quorum: redisUrls.map((url) => `${url}&prefix=quorum`),
  'postgres session': [`${postgres.url()}?locks=session&${TRUST}`],
  'postgres table': [`${postgres.url()}?locks=table`],
  'mysql session': [`mysql://root@127.0.0.1:${mysql.port}/test?locks=session&${TRUST}`],
  'mysql table': [`mysql://root@127.0.0.1:${mysql.port}/test?locks=table`],
  etcd: [`etcd://127.0.0.1:${etcd.port}`],
  zookeeper: [`zookeeper://127.0.0.1:${zookeeper.port}?${MAX_TTL}`],
  ...Object.fromEntries(casServers.map(({ name, server }) => [name, [server.url()]])),
}

async function createTarget(name: string, direct: string[], proxied: string[] = []) {
  const own = await Promise.all(proxied.map((url) => tcpProxy({ port: portOf(url) })))
  const urls = direct.map((url, n) => (own[n] ? withPort(url, own[n].port) : url))
  return { name, urls, proxies: own, rival: await connect(direct, { ...OPTIONS, namespace: name, onWarning() {} }) }
}

/** A sample leaves out the stores that renew as another one does. */
const isTested = ([name]: [string, unknown]) => !IS_SAMPLE || !/sentinel|cluster|quorum|mysql table/.test(name)
const targets = await Promise.all([
  ...Object.entries(DIRECT)
    .filter(isTested)
    .map(([name, urls]) => createTarget(name, urls)),
  ...Object.entries(PROXIED)
    .filter(isTested)
    .map(([name, urls]) => createTarget(name, urls, urls)),
])
const proxies = targets.flatMap((target) => target.proxies)
type Target = (typeof targets)[number]

const setup = {
  targets: targets.map(({ name, urls }) => ({ name, urls })),
  options: { ...OPTIONS, maxBlockedMs: MAX_BLOCKED_MS },
  directory,
}
const child = fork(new URL('../../support/thread/holder.js', import.meta.url), [JSON.stringify(setup)], {
  stdio: ['ignore', 'pipe', 'inherit', 'ipc'],
  execArgv: [],
})
const exited = once(child, 'close')
const messages = []
const lines = createInterface(child.stdout).setMaxListeners(0)
lines.on('line', (line) => messages.push(JSON.parse(line)))

after(async () => {
  child.kill('SIGKILL')
  await Promise.allSettled(targets.map(({ rival }) => rival.close()))
  await Promise.all(proxies.map((proxy) => proxy.close()))
  await Promise.all([...servers, ...casServers.map(({ server }) => server)].map((server) => server.end()))
  rmSync(directory, { recursive: true, force: true })
})

/** Waits for a message from the child that has these fields, and removes it. */
async function receive(fields: object) {
  const signal = AbortSignal.timeout(180_000)
  for (;;) {
    const index = messages.findIndex((each) => Object.entries(fields).every(([name, value]) => each[name] === value))
    if (index >= 0) return messages.splice(index, 1)[0]
    assert.ok(!child.stdout.readableEnded && !signal.aborted, `the holder did not report ${JSON.stringify(fields)}`)
    await Promise.race([once(lines, 'line', { signal }), exited]).catch(() => {})
  }
}

/** Takes and releases a key, and returns the time of the grant. The rival's own lease is not under test. */
async function take(rival: Target['rival'], key: string): Promise<number> {
  await using _lease = await rival.acquire(key, WAIT)
  return hostMs()
}

async function perform(step: string): Promise<void> {
  child.send(step)
  await receive({ step, done: true })
}

/** Runs `check` on each target while the child is blocked. */
async function whileBlocked(step: string, check: (target: Target) => Promise<void>, resume = () => {}): Promise<void> {
  child.send(step)
  await receive({ step, blocked: true })
  const results = await Promise.allSettled(targets.map(check))
  resume()
  writeFileSync(join(directory, step), '')
  await receive({ step, done: true })
  const failures = results.flatMap((each, n) =>
    each.status === 'rejected' ? `${targets[n].name}: ${each.reason}` : [],
  )
  assert.deepEqual(failures, [])
}

/** Takes the step's key, and returns the child's account of the loss. */
async function takeOver(step: string, { name, rival }: Target) {
  const takenAt = await take(rival, step)
  const loss = await receive({ step, name })
  assert.ok(loss.lastHeldAt < takenAt, `held was true ${loss.lastHeldAt - takenAt} ms after the takeover`)
  return loss
}

test('every pattern works, and so does steady load', async () => {
  await receive({ step: 'start', done: true })
  await perform('load')
  // This lasts until the partition.
  for (const proxy of proxies) proxy.delay(30)
  await Promise.all([perform('patterns'), perform('load')])
})

test('a blocked holder keeps its leases for five TTLs, and then loses them and its place in a queue', async () => {
  const awaited = new Map(
    await Promise.all(targets.map(async (each) => [each, await each.rival.acquire('awaited', WAIT)])),
  )
  await whileBlocked('hang', async (target) => {
    const { name, rival } = target
    let isLoaded = true
    const load = async () => {
      for (; isLoaded; await sleep(1_000)) await take(rival, 'load')
    }
    const overtake = async () => {
      await awaited.get(target).release()
      await take(rival, 'awaited')
    }
    const taken = takeOver('hang', target).finally(() => {
      isLoaded = false
    })
    const [loss] = await Promise.all([taken, overtake(), load()])
    assert.ok(loss.allHeldForMs >= 5 * TTL_MS, `lost after ${loss.allHeldForMs} ms: ${loss.reason}`)
    assert.equal(loss.reason, 'expired')
    assert.ok(loss.blockedMs > MAX_BLOCKED_MS)
    await receive({ name, warning: 'HOLDFAST_LONG_PAUSE' })
  })
  await perform('load')
})

test('a revocation reaches a blocked holder', () =>
  whileBlocked('revoke', async ({ name, rival }) => {
    const force = name === 'mysql session'
    await rival.revoke('revoke', { force })
    assert.equal((await receive({ step: 'revoke', name })).reason, force ? 'session' : 'revoked')
  }))

test('a partition during a block ends the lease before the takeover', async () => {
  const heal = () => {
    for (const proxy of proxies) {
      proxy.heal()
      proxy.cut()
    }
  }
  const check = async (target: Target) => {
    if (target.proxies.length === 0) return
    for (const proxy of target.proxies) proxy.hole()
    assert.match((await takeOver('partition', target)).reason, /^(expired|session)$/)
  }
  await whileBlocked('partition', check, heal)
})

test('a crash of the thread ends the lease before the takeover, and the next call restarts it', async () => {
  await whileBlocked('crash', async (target) => assert.equal((await takeOver('crash', target)).reason, 'session'))
  for (const { name } of targets) await receive({ name, warning: 'HOLDFAST_THREAD_FAILED' })
  await perform('load')
})

test('close() releases the leases and lets the process exit', async () => {
  await perform('close')
  assert.deepEqual(await exited, [0, null])
  for (const { name, rival } of targets) assert.equal(await rival.inspect('close'), null, name)
})

test('more leases than the store may renew at once are all renewed during a block', async () => {
  const renewed = new Set<string>()
  await using leases = await connect(`redis://127.0.0.1:${redis[0].port}?prefix=crowd&trust-restart=yes`, {
    heartbeat: 'thread',
    ttlMs: 30_000,
    renewEveryMs: 3_000,
    onWarning() {},
  })
  const keys = Array.from({ length: 2_200 }, (_, index) => `key ${index}`)
  await leases.runAll(keys, (group) => {
    leases.observe(({ type, key }) => type === 'renewed' && renewed.add(key))
    blockUntil('every lease was renewed', () => group.held && renewed.size === keys.length)
  })
})
