/** Runs the manual's recipe that divides keys between two quorums, on six servers that are 60 ms away. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { transformSync } from 'esbuild'
import { Redis } from 'ioredis'
import { connect } from '../../../src/connect/index.js'
import { redisGuard } from '../../../src/fencing/redis.js'
import { ROOT } from '../../support/host/packaging.js'
import { establishedServers, redisQuorum } from '../../support/redis/quorum.js'
import { codeBlocks } from '../../support/repository/markdown.js'

const quorum = await redisQuorum({ after }, establishedServers(6))
const proxies = await quorum.proxies()
for (const proxy of proxies) proxy.delay({ requests: 30, replies: 30 })
const urls = proxies.map(({ port }) => `redis://127.0.0.1:${port}?connect-timeout=20s`)

const page = readFileSync(join(ROOT, 'examples/recipes.md'), 'utf8')
const recipe = codeBlocks('', page).find(({ code }) => code.includes('function leasesFor')).code

/** The proxies run in this process, so a pause on a busy machine delays every reply. */
const PATIENT = { ttlMs: 30_000, callTimeoutMs: 10_000, waitForStore: true, quorum: { memberTimeoutMs: 4_000 } }
let copies = 0

/** Loads a copy of the recipe, with its own connections, as each process would. */
async function startProcess(t, { fenceFloor = 0n, options = PATIENT, text = recipe } = {}) {
  const source = text
    .replace('holdfast/connect', new URL('../../../src/connect/index.js', import.meta.url).href)
    .replaceAll(/redis:\/\/lock(\d)/g, (_, number) => urls[number - 1])
    .replaceAll("'])", `'], { ...${JSON.stringify(options)}, fenceFloor: ${fenceFloor}n })`)
  const { code } = transformSync(source, { loader: 'ts' })
  const module = await import(`data:text/javascript,${encodeURIComponent(code)}//${copies++}`)
  t.after(module.close)
  return module
}

const SHOPS = Array.from({ length: 8 }, (_, number) => `shop-${number}`)

test('two processes exclude each other on every key, and both quorums take a share of the keys', async (t) => {
  const processes = await Promise.all([startProcess(t), startProcess(t)])
  const busy = new Set()
  let done = 0
  async function work(...keys) {
    for (const key of keys) {
      assert.ok(!busy.has(key), `${key} has two holders`)
      busy.add(key)
    }
    await sleep(20)
    for (const key of keys) busy.delete(key)
    done++
  }
  async function serve({ leasesFor }, shop, index) {
    const [orders, stock, exports] = ['orders', 'stock', 'exports'].map((name) => `${shop}:${name}`)
    const own = index === 0 ? orders : stock
    await leasesFor(own).run(own, () => work(own))
    await leasesFor(orders).runAll([orders, stock], () => work(orders, stock))
    await leasesFor(exports)
      .semaphore(exports, { limit: 1 })
      .run(() => work(exports))
  }
  await Promise.all(processes.flatMap((each, index) => SHOPS.map((shop) => serve(each, shop, index))))
  assert.equal(done, 2 * SHOPS.length * 3)

  const { leasesFor } = processes[0]
  assert.equal(new Set(SHOPS.map(leasesFor)).size, 2)
  for (const shop of SHOPS) assert.equal(leasesFor(`${shop}:orders`), leasesFor(`${shop}:stock`))
})

test('a key that moves needs a stop and a floor, and leaves its job record behind', async (t) => {
  // The recipe gives this key to the second quorum.
  const key = 'shop-4:report'
  const data = new Redis(quorum.servers[0].port, '127.0.0.1', { db: 1 })
  t.after(() => data.disconnect())
  const write = (lease, text) => redisGuard(data).write(lease, ['SET', 'report', text])

  // Before the move, the first quorum has all keys, and its tokens are an hour ahead of the second's.
  const ahead = BigInt(Date.now() + 3_600_000) * 1000n
  const old = await connect(urls.slice(0, 3), { ...PATIENT, fenceFloor: ahead })
  t.after(() => old.close())
  const withoutFloor = (await startProcess(t)).leasesFor(key)
  const former = await old.once(key, { slot: 'monday', waitMs: 30_000 }, async (lease) => {
    await write(lease, 'old')
    // In a rolling deployment, a new process gets the key too.
    await withoutFloor.run(key, { waitMs: 30_000 }, (second) => assert.ok(second.held && lease.held))
    return { key, fence: lease.fence }
  })
  await old.close()
  await assert.rejects(
    withoutFloor.run(key, (lease) => write(lease, 'refused')),
    { code: 'ERR_LEASE_STALE_FENCE' },
  )

  const counters = await Promise.all(quorum.servers.map((server) => server.send('GET', 'holdfast:fence')))
  const highest = BigInt(Math.max(...counters.map(Number)))
  const moved = (await startProcess(t, { fenceFloor: highest + 1n })).leasesFor(key)
  const repeated = await moved.once(key, { slot: 'monday', waitMs: 30_000 }, (lease) => write(lease, 'new'))
  assert.equal(repeated.ran, true)
  await assert.rejects(write(former.value, 'late'), { code: 'ERR_LEASE_STALE_FENCE' })
  assert.equal(await data.get('report'), 'new')
})

test('a quorum survives the loss of one server, and the loss of two stops only its own keys', async (t) => {
  const [healthy, failing] = ['shop-0:orders', 'shop-4:orders']
  const take = ({ leasesFor }, key, waitMs = 30_000) => leasesFor(key).run(key, { waitMs }, (lease) => lease.fence)
  const options = { ...PATIENT, waitForStore: false }
  const UNAVAILABLE = { code: 'ERR_LEASE_UNAVAILABLE', message: /no majority/ }
  function lose(proxy) {
    proxy.refuse()
    proxy.cut()
  }
  // The servers return only for the cleanup, so that close() does not wait for them.
  t.after(() => {
    for (const proxy of proxies) proxy.heal()
  })
  const running = await startProcess(t, { options })
  const first = await take(running, failing)

  lose(proxies[3])
  const second = await take(running, failing)
  const third = await take(await startProcess(t, { options }), failing)
  assert.ok(first < second && second < third)

  lose(proxies[4])
  const stop = new AbortController()
  const waiting = running
    .leasesFor(failing)
    .run(failing, { signal: stop.signal }, () => 'granted')
    .catch((error) => error)
  await assert.rejects(running.leasesFor(failing).tryRun('shop-4:stock', assert.fail), UNAVAILABLE)
  await assert.rejects(take(running, 'shop-4:exports', 500), UNAVAILABLE)
  const before = await take(running, healthy)

  // This copy keeps the errors of its checks, as the page suggests for a program that must start anyway.
  const text = recipe.replace('await Promise.all(', 'export const checks = await Promise.allSettled(')
  const late = await startProcess(t, { options, text })
  assert.deepEqual(
    late.checks.map(({ reason }) => reason?.code),
    [undefined, UNAVAILABLE.code],
  )
  assert.ok((await take(late, healthy)) > before)

  // The call that has no time limit has been waiting all along.
  stop.abort(new Error('stopped waiting'))
  assert.equal(await waiting, stop.signal.reason)
})
