/** The records that grants carry: which reads of a start need the server, and what happens when they cannot be had. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { openMembers } from '../../../src/connect/open.js'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import { createLeases } from '../../../src/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { call } from '../../support/checks/job-records.js'
import { plainClaim } from '../../support/core/claims.js'
import { etcdCluster } from '../../support/servers/etcd.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'

const OPTIONS = { ttlMs: 15_000, callTimeoutMs: 7_000, waitForStore: true, onWarning() {} }
const key = (name: string) => ({ namespace: 'default', name })

async function start(t, starting) {
  const server = await starting
  t.after(() => server.end())
  return server
}

async function open(t, urls: string[]) {
  const store = await openMembers(urls.map(parseStoreUrl), { trustRestart: true }, { memberTimeoutMs: 5_000 })
  t.after(() => store.close())
  return store
}

async function hold(store, name: string, more = {}) {
  const claim = plainClaim(crypto.randomUUID(), { key: key(name), ttlMs: 15_000, ...more })
  const outcome = await store.acquire(claim, call)
  assert.deepEqual(Object.keys(outcome).sort(), ['fence', 'kind', 'ttlMs'])
  return { ...claim, fence: outcome.fence }
}

async function put(store, name: string, value: string) {
  const held = await hold(store, name)
  await store.writeRecord(held, { value, retainMs: 600_000 }, call)
  await store.release(held, call)
}

const read = async (store, held) => (await store.readRecord(held, { ...call, sinceGrantTo: held.owner })).values

/** Only an answer that came with the grant can survive the revocation, or show the earlier value. */
async function assertCarried(t, urls: string[], { hasSide = true } = {}) {
  const store = await open(t, urls)
  for (const name of ['own', 'side']) await put(store, name, name)
  const held = await hold(store, 'own', { readAhead: ['side'] })
  await put(store, 'side', 'later')
  await store.revoke(held.key, { force: false }, call)
  assert.deepEqual(await read(store, held), ['own'])
  assert.deepEqual(await store.peekRecord(key('side'), { ...call, sinceGrantTo: held.owner }), [
    hasSide ? 'side' : 'later',
  ])
  await store.release(held, call)
}

/** A near and a distant client compete for the slots of several jobs, beside plain leases. */
async function assertEachSlotRunsOnce(t, urls: string[], namespace: string) {
  const proxies = await Promise.all(urls.map((url) => tcpProxy({ port: portOf(url), latencyMs: 60 })))
  t.after(() => Promise.all(proxies.map((proxy) => proxy.close())))
  const farUrls = urls.map((url, n) => withPort(url, proxies[n].port))
  await using near = createLeases(await open(t, urls), { ...OPTIONS, namespace })
  await using far = createLeases(await open(t, farUrls), { ...OPTIONS, namespace })
  const runs: string[] = []
  const compete = async (leases, job: string) => {
    for (const slot of leases === near ? 'abc' : 'cba') {
      const once = leases.once(job, { slot, waitMs: 60_000 }, () => sleep(100, runs.push(job + slot)))
      await Promise.all([once, leases.run(`plain ${job}`, () => {})])
    }
  }
  await far.run('connect', () => {})
  await Promise.all([near, far].flatMap((leases) => [...'1234'].map((job) => compete(leases, job))))
  assert.deepEqual([runs.length, new Set(runs).size], [12, 12])
  await near.pauseJob('1')
  assert.equal((await far.once('1', { slot: 'd', waitMs: 60_000 }, assert.fail)).reason, 'paused')
}

async function check(t, name: string, urls: string[], options?) {
  await t.test(name, async (each) => {
    await assertEachSlotRunsOnce(each, urls, name)
    await assertCarried(each, urls, options)
  })
}

test('redis', async (t) => {
  const servers = await Promise.all([1, 2, 3, 4].map(() => start(t, redisServer())))
  const urls = servers.map(({ port }) => `redis://127.0.0.1:${port}`)
  await check(t, 'single', urls.slice(0, 1))
  await check(t, 'quorum', urls.slice(1))
})

test('etcd', async (t) => check(t, 'etcd', [`etcd://127.0.0.1:${(await start(t, etcdCluster())).port}`]))

test('mysql', async (t) => {
  const server = await start(t, mariadbServer())
  const url = `mysql://root@127.0.0.1:${server.port}/test`
  await check(t, 'table', [`${url}?locks=table`], { hasSide: false })
  await allowBothKinds(server)
  await t.test('session', (each) => assertEachSlotRunsOnce(each, [`${url}?locks=session`], 'session'))
})

test('postgres', async (t) => {
  const server = await start(t, postgresServer())
  const urls = [`${server.url()}?locks=table`]
  await check(t, 'table', urls)
  await allowBothKinds(server)
  await check(t, 'session', [`${server.url()}?locks=session`])
  const admin = server.client()
  await admin.connect()
  try {
    await t.test('a locked record table does not refuse the grant', async (each) => {
      const store = await open(each, urls)
      await admin.query('begin; lock table holdfast.lease_records')
      const held = await hold(store, 'own', { readAhead: [] }).finally(() => admin.query('commit'))
      assert.deepEqual(await read(store, held), ['own'])
    })
    for (const isolation of ['read committed', 'repeatable read'])
      await t.test(
        `with ${isolation}, a write that commits while the grant waits for its row is seen`,
        async (each) => {
          await admin.query(`alter role postgres set default_transaction_isolation = '${isolation}'`)
          const store = await open(each, urls)
          await put(store, isolation, 'old')
          await admin.query(`begin; select from holdfast.lease_fences for update;
          update holdfast.lease_records set value = 'new' where value = 'old'`)
          const [held] = await Promise.all([
            hold(store, isolation, { readAhead: [] }),
            admin.query('select pg_sleep(0.15); commit'),
          ])
          assert.deepEqual(await read(store, held), ['new'])
        },
      )
  } finally {
    await admin.end()
  }
})
