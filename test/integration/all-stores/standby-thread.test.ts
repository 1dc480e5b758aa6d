/**
 * The standby thread of `connect()`. In each case, a child process holds a key on several stores and blocks its event
 * loop, while this process waits for that key.
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { after, describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { hostList } from '../../../lab/torture/deployments/deployment.js'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { MASTER, sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { connect } from '../../../src/connect/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'
import { IS_SAMPLE } from '../../support/host/sample.js'
import { CAS_SERVERS } from '../../support/servers/cas.js'
import { etcdCluster } from '../../support/servers/etcd.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { hostMs } from '../../support/thread/workers.js'
import { until } from '../../support/waiting/until.js'

const HOLDER = new URL('../../support/thread/standby-holder.js', import.meta.url)
const CONTENDER = new URL('../../support/thread/standby-contender.js', import.meta.url)
const BROKEN = fileURLToPath(new URL('../../support/thread/broken-standby.js', import.meta.url))
/** The thread has half of this to load the drivers and connect, on a machine that may be busy. */
const TTL_MS = 8_000
const TRUST = 'trust-restart=yes'
const PATIENCE_MS = 150_000

delete process.env.HOLDFAST_TTL_WARNINGS

const directory = mkdtempSync(join(tmpdir(), 'holdfast-standby-'))
const servers: { end(): unknown }[] = []
async function own<T extends { end(): unknown }>(starting: Promise<T>): Promise<T> {
  const server = await starting
  servers.push(server)
  return server
}
after(async () => {
  await Promise.all(servers.map((server) => server.end()))
  rmSync(directory, { recursive: true, force: true })
})

const [postgres, ...redis] = await Promise.all([own(postgresServer()), ...[1, 2, 3].map(() => own(redisServer()))])
const redisUrls = redis.map(({ port }) => `redis://127.0.0.1:${port}?${TRUST}`)
const quorumUrls = redisUrls.map((url) => `${url}&prefix=quorum`)
const tableUrl = `${postgres.url()}?locks=table`

type Stores = Record<string, string[]>
const MAIN: Stores = { redis: [redisUrls[0]], postgres: [tableUrl], sqlite: [`sqlite:${join(directory, 'leases.db')}`] }

let files = 0

function start(t: TestContext, program: URL, setup: object) {
  const endFile = join(directory, `end-${files++}`)
  const child = spawn(process.execPath, [fileURLToPath(program), JSON.stringify({ ...setup, endFile })], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  t.after(() => void child.kill('SIGKILL'))
  const messages = []
  createInterface(child.stdout).on('line', (line) => messages.push(JSON.parse(line)))
  return { child, messages, closed: once(child, 'close'), end: () => writeFileSync(endFile, '') }
}

/** Resolves once the work has begun. `via` replaces the holder's URLs. */
async function hold(t: TestContext, stores: Stores, work: string, { options = {}, call = {}, via = stores } = {}) {
  const key = `key ${files}`
  const targets = Object.entries(via).map(([name, urls]) => ({ name, urls }))
  const holder = start(t, HOLDER, { targets, key, work, call, options: { ttlMs: TTL_MS, ...options } })
  const rivals = await Promise.all(
    Object.entries(stores).map(([namespace, urls]) => connect(urls, { namespace, waitForStore: true, onWarning() {} })),
  )
  t.after(() => Promise.allSettled(rivals.map((rival) => rival.close())))
  const hasBegun = () => holder.messages.find((message) => message.beganAt)
  await until('the work begins', async () => hasBegun() || holder.child.exitCode !== null, PATIENCE_MS)
  assert.ok(hasBegun(), JSON.stringify(holder.messages))
  const take = async (rival: (typeof rivals)[number]) => {
    await using _lease = await rival.acquire(key, { waitMs: PATIENCE_MS })
    return hostMs()
  }
  const taken = Promise.all(rivals.map(take))
  return {
    ...holder,
    key,
    rivals,
    taken,
    /** Lets the work end once every key has been taken, and checks that no lease counted as held by then. */
    async expect(outcome: RegExp | ((store: string) => RegExp), { heldForMs = 0 } = {}) {
      const takenAt = await taken
      holder.end()
      assert.deepEqual(await holder.closed, [0, null])
      const { results } = holder.messages.find((message) => message.results)
      const details = JSON.stringify(holder.messages)
      for (const [index, result] of results.entries()) {
        const pattern = outcome instanceof RegExp ? outcome : outcome(result.name)
        assert.match(result.outcome, pattern, `${result.name}: ${details}`)
        assert.ok(result.lastHeldAt < takenAt[index], `${result.name} had two holders: ${details}`)
        assert.ok(takenAt[index] - hasBegun().beganAt >= heldForMs, `${result.name} was taken early: ${details}`)
      }
      return holder.messages.flatMap(({ warning }) => warning ?? [])
    },
  }
}

function assertWarned(warnings: string[], pattern: RegExp): void {
  assert.ok(
    warnings.some((warning) => pattern.test(warning)),
    warnings.join('\n'),
  )
}

/** Each case gets the stores and their TTL. */
const CASES: Record<string, (t: TestContext, stores: Stores, ttlMs: number) => Promise<unknown>> = {
  'execSync() for 14 s keeps a lease under default options': async (t, stores) =>
    (await hold(t, stores, 'command', { options: { ttlMs: undefined } })).expect(/kept/),

  ...Object.fromEntries(
    ['wait', 'block', 'block, then wait', 'blocks in a row'].map((work) => [
      `the work keeps its lease: ${work}`,
      async (t, stores, ttlMs) => (await hold(t, stores, work, { options: { ttlMs } })).expect(/kept/),
    ]),
  ),

  'a job that blocks keeps its lease, and records its slot': async (t, stores, ttlMs) => {
    const holder = await hold(t, stores, 'block', { options: { ttlMs }, call: { slot: 'only' } })
    await holder.expect(/kept/)
    for (const rival of holder.rivals)
      assert.equal((await rival.once(holder.key, { slot: 'only', waitMs: PATIENCE_MS }, () => {})).ran, false)
  },

  'an endless loop loses its lease after maxBlockedMs': async (t, stores, ttlMs) => {
    const maxBlockedMs = 1.5 * ttlMs
    const holder = await hold(t, stores, 'loop', { options: { ttlMs, maxBlockedMs } })
    assertWarned(await holder.expect(/expired/, { heldForMs: maxBlockedMs }), /standby thread stops renewing/)
  },

  'a maxBlockedMs below half of the TTL is named as the cause of a loss': async (t, stores, ttlMs) => {
    const holder = await hold(t, stores, 'block', { options: { ttlMs, maxBlockedMs: 1_000 } })
    assertWarned(await holder.expect(/expired/), /increase maxBlockedMs/)
  },

  'maxHoldMs ends the renewals': async (t, stores, ttlMs) => {
    const call = { maxHoldMs: 1.5 * ttlMs }
    const holder = await hold(t, stores, 'loop without checks', { options: { ttlMs, maxBlockedMs: 600_000 }, call })
    await holder.expect(/expired|max-hold/, { heldForMs: ttlMs })
  },

  'a stopped process is replaced, and knows it when it continues': async (t, stores, ttlMs) => {
    const holder = await hold(t, stores, 'loop', { options: { ttlMs } })
    await sleep(ttlMs)
    holder.child.kill('SIGSTOP')
    await assertFreeWithin(holder, ttlMs)
    holder.child.kill('SIGCONT')
    assertWarned(await holder.expect(/expired/), /the whole process stood still/)
  },

  'a killed process is replaced': async (t, stores, ttlMs) => {
    const holder = await hold(t, stores, 'loop', { options: { ttlMs } })
    await sleep(ttlMs)
    holder.child.kill('SIGKILL')
    await assertFreeWithin(holder, ttlMs)
  },

  'a revocation ends the lease': async (t, stores, ttlMs) => {
    const holder = await hold(t, stores, 'loop', { options: { ttlMs, maxBlockedMs: 600_000 } })
    await sleep(ttlMs)
    await Promise.all(holder.rivals.map((rival) => rival.revoke(holder.key)))
    // On a quorum, the thread reports no loss.
    await holder.expect((name) => (name === 'quorum' ? /expired/ : /revoked|taken|missing/))
  },
}

/** The thread must not have asked for more than an ordinary renewal does. etcd rounds up to whole seconds. */
async function assertFreeWithin({ rivals, key, taken }: Awaited<ReturnType<typeof hold>>, ttlMs: number) {
  const holdings = await Promise.all(rivals.map((rival) => rival.inspect(key)))
  for (const holding of holdings) assert.ok((holding?.remainingMs ?? 0) <= ttlMs + 2_000, `${holding?.remainingMs}`)
  await taken
}

// If the threads of all cases load their drivers at once, two cores starve them for seconds.
describe('Redis, the PostgreSQL table and SQLite', { concurrency: 6 }, () => {
  for (const [name, run] of Object.entries(CASES)) test(name, (t) => run(t, MAIN, TTL_MS))

  test("control: with heartbeat: 'event-loop' the lease is lost, and the warning says why", async (t) => {
    const holder = await hold(t, MAIN, 'loop', { options: { heartbeat: 'event-loop' } })
    assertWarned(await holder.expect(/expired/), /No standby thread renews .* because heartbeat is set to 'event-loop'/)
  })

  test('a block that the thread would have covered gives no warning', async (t) => {
    const holder = await hold(t, { redis: MAIN.redis }, 'short block', { options: { ttlMs: 10_000 } })
    // A stall of the machine is a pause of the whole process.
    const warnings = (await holder.expect(/kept/)).filter((warning) => !/stood still/.test(warning))
    assert.deepEqual(warnings, [])
  })

  async function behindProxies(t: TestContext) {
    const stores = { redis: MAIN.redis, postgres: MAIN.postgres }
    const proxies = await Promise.all(Object.values(stores).map(([url]) => tcpProxy({ port: portOf(url) })))
    t.after(() => Promise.all(proxies.map((proxy) => proxy.close())))
    const urls = Object.entries(stores).map(([name, [url]], index) => [name, [withPort(url, proxies[index].port)]])
    for (const proxy of proxies) proxy.delay(30)
    return { stores, proxies, via: Object.fromEntries(urls) }
  }

  test('a block at a round trip of 60 ms keeps its lease', async (t) => {
    const { stores, via } = await behindProxies(t)
    await (await hold(t, stores, 'block', { via })).expect(/kept/)
  })

  test('a partition during a block ends the lease before the takeover, and the warning names it', async (t) => {
    const { stores, proxies, via } = await behindProxies(t)
    const holder = await hold(t, stores, 'loop', { via })
    for (const proxy of proxies) proxy.hole()
    await holder.taken
    for (const proxy of proxies) {
      proxy.heal()
      proxy.cut()
    }
    assertWarned(await holder.expect(/expired/), /The standby thread (?:could not renew it|obtained no renewal)/)
  })

  test('on a quorum, the thread acquires no vote that the release would leave behind', async (t) => {
    const options = { namespace: 'quorum', onWarning() {} }
    const members = await Promise.all(quorumUrls.map((url) => connect(url, options)))
    t.after(() => Promise.all(members.map((member) => member.close())))
    const key = 'missing vote'
    const holdings = () => Promise.all(members.map((member) => member.inspect(key)))
    // A client of one member would be refused, so another quorum client leaves a vote on the last member.
    await using other = await connect(quorumUrls, options)
    await other.acquire(key, { heartbeat: false, ttlMs: 30_000, waitMs: PATIENCE_MS })
    await until('every member has voted', async () => !(await holdings()).includes(null))
    for (const member of members.slice(0, 2)) await member.revoke(key, { force: true })
    const targets = [{ name: 'quorum', urls: quorumUrls }]
    const holder = start(t, HOLDER, { targets, key, work: 'block', options: { ttlMs: TTL_MS } })
    await until('the work begins', async () => holder.messages.length > 0, PATIENCE_MS)
    await sleep(500)
    await members[2].revoke(key, { force: true })
    await holder.closed
    assert.equal(holder.messages.at(-1).results[0].outcome, 'kept')
    assert.deepEqual(await holdings(), [null, null, null])
  })

  test('the thread renews on a Redis that makes new clients wait, and registers as its application does', async (t) => {
    const [server, master] = await Promise.all([own(redisServer()), redisServer()])
    const url = `redis://127.0.0.1:${server.port}?${TRUST}`
    const key = 'changed server'
    const targets = [{ name: 'redis', urls: [url] }]
    const holder = start(t, HOLDER, { targets, key, work: 'block', options: { ttlMs: TTL_MS } })
    await until('the work begins', async () => holder.messages.length > 0, PATIENCE_MS)
    // A promotion without a resynchronization, which would delete the lease.
    await master.end()
    await server.send('REPLICAOF', '127.0.0.1', master.port)
    await server.send('REPLICAOF', 'NO', 'ONE')
    const [record] = await server.send('KEYS', '*clients*')
    const entries = async () => JSON.parse((await server.send('GET', record)).slice('hc1 '.length))
    const [entry] = await entries()
    await server.send('SET', record, `hc1 ${JSON.stringify([{ ...entry, hashTag: true }])}`)
    await holder.closed
    assert.equal(holder.messages.at(-1).results[0].outcome, 'kept')
    const written = (await entries()).filter(({ hashTag }) => !hashTag)
    assert.deepEqual(
      written.map(({ namespaces }) => namespaces?.map(([name]) => name)),
      [['redis']],
    )
  })
})

describe('processes that block at random, behind a network that delays and stalls', { concurrency: true }, () => {
  const ttlMs = 3_000
  type Hold = { from: number; to: number; isRevived: boolean }
  const overlapsIn = (holds: Hold[]) =>
    holds.filter((first) => holds.some((next) => next !== first && next.from >= first.from && next.from < first.to))

  async function contend(t: TestContext, url: string, isEnough: (holds: Hold[]) => boolean, workerFile?: string) {
    const key = `contended ${files}`
    const proxies = await Promise.all([1, 2, 3].map(() => tcpProxy({ port: portOf(url) })))
    t.after(() => Promise.all(proxies.map((proxy) => proxy.close())))
    const options = { ttlMs, callTimeoutMs: ttlMs / 2, waitForStore: true, workerFile }
    // The control's blocks are longer, so that a rival arrives in nearly every one.
    const shortestMs = workerFile ? 2 * ttlMs : ttlMs / 2
    const contenders = proxies.map(({ port }, seed) =>
      start(t, CONTENDER, { url: withPort(url, port), key, seed, shortestMs, options }),
    )
    const holds = (): Hold[] => contenders.flatMap(({ messages }) => messages)
    const random = new SeededRandom(1)
    for (const endsAt = hostMs() + PATIENCE_MS; !isEnough(holds()); await sleep(500)) {
      assert.ok(hostMs() < endsAt, JSON.stringify(holds()))
      for (const proxy of proxies) {
        if (random.chance(0.25)) proxy.hang()
        else proxy.heal()
        proxy.delay(random.below(40))
      }
    }
    for (const proxy of proxies) proxy.heal()
    for (const contender of contenders) contender.end()
    await Promise.all(contenders.map(({ closed }) => closed))
    return { key, holds: holds() }
  }

  for (const [name, url] of [
    ['Redis', redisUrls[0]],
    ['the PostgreSQL table', tableUrl],
  ])
    test(`${name}: no two hold the key at once, and no lease comes back`, async (t) => {
      const outlastTtl = (holds: Hold[]) => holds.filter(({ from, to }) => to - from > ttlMs).length
      const { key, holds } = await contend(t, url, (holds) => outlastTtl(holds) >= (IS_SAMPLE ? 2 : 4))
      assert.deepEqual([overlapsIn(holds), holds.filter(({ isRevived }) => isRevived)], [[], []])
      await using leases = await connect(url, { onWarning() {} })
      await until('the key is free', async () => (await leases.inspect(key)) === null)
    })

  test('control: a thread that reports unconfirmed deadlines gives two holders', async (t) => {
    await contend(t, redisUrls[0], (holds) => overlapsIn(holds).length > 0, BROKEN)
  })
})

const OTHERS: Record<string, () => Promise<Stores>> = {
  async 'Sentinel, Cluster, a quorum, the MySQL table and etcd'() {
    const [mysql, etcd, sentinel, cluster] = await Promise.all([
      own(mariadbServer()),
      own(etcdCluster()),
      own(sentinelSet({ downAfterMs: 60_000 })),
      own(redisCluster({ replicas: false, nodeTimeoutMs: 60_000 })),
    ])
    return {
      sentinel: [`redis+sentinel://${hostList(sentinel.sentinels)}/${MASTER}?${TRUST}`],
      cluster: [`redis+cluster://${hostList(cluster.servers)}?${TRUST}`],
      quorum: quorumUrls,
      mysql: [`mysql://root@127.0.0.1:${mysql.port}/test?locks=table`],
      etcd: [`etcd://127.0.0.1:${etcd.port}`],
    }
  },
  async 'the compare-and-swap stores'() {
    const started = Object.entries(CAS_SERVERS).map(async ([name, start]) => [name, [(await own(start())).url()]])
    return Object.fromEntries(await Promise.all(started))
  },
}

for (const [title, launch] of IS_SAMPLE ? [] : Object.entries(OTHERS))
  describe(title, { concurrency: 6 }, () => {
    let launched: Promise<Stores> | undefined
    for (const [name, run] of Object.entries(CASES))
      test(name, async (t) => {
        launched ??= launch()
        // Each holder's thread loads three large drivers for the compare-and-swap stores.
        await run(t, await launched, title.includes('compare-and-swap') ? 16_000 : 10_000)
      })
  })
