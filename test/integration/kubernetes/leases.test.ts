/** The Lease objects, other programs that use them, and the connection to a real API server. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { spawnOwned, stopChild } from '../../../lab/torture/servers/process.js'
import { systemEnvironment } from '../../../src/index.js'
import { leaseName } from '../../../src/stores/kubernetes/lease.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { checkDistantLoad, checkThaw } from '../../support/checks/liveness-checks.js'
import { plainClaim } from '../../support/core/claims.js'
import { call, kubernetesFixture } from '../../support/kubernetes/fixture.js'
import { until } from '../../support/waiting/until.js'
import { pruningChecks } from './pruning-checks.js'

const fixture = await kubernetesFixture()
const { server, api } = fixture
const claimOf = (name: string, namespace = 'default') =>
  plainClaim('owner', { key: { namespace, name }, ttlMs: 120_000 })

describe('Lease objects', { concurrency: true }, () => {
  test('names never change', () => {
    const names = [
      ['default', 'report.daily'],
      ['default', 'Orders/17'],
      ['default', 'holdfast-x'],
      ['billing', 'report'],
    ].map(([namespace = '', name = '']) => leaseName({ namespace, name }))
    assert.deepEqual(names, [
      'report.daily',
      'holdfast-orders-17-ca46f22dba66bdbccfb6542ab94701b4',
      'holdfast-holdfast-x-4fd8034c8430fac624a85c913d3267bc',
      'holdfast-report-2b35f62ec6ad189c17faf6aa6a311d48',
    ])
  })

  test('any key and label is accepted', async (t) => {
    const { options, names } = await fixture.namespace()
    const leases = fixture.leases(t, options)
    const hashed = leaseName({ namespace: 'default', name: 'A' })
    const keys = ['a', 'A', hashed, '.', '..', '-', 'a?b#c/%2F', '\0\n', '鍵🔑', 'a'.repeat(253), 'a'.repeat(254)]
    for (const key of keys) {
      const label = `"<&>\u2028 ${key.replace(/\p{Cc}/gu, '').slice(0, 100)}`
      const lease = await leases.acquire(key, { label, waitMs: 0 })
      assert.equal((await leases.inspect(key))?.label, label)
      assert.equal(await lease.release(), 'released')
    }
    assert.equal((await names()).length, keys.length)
  })

  test("writes keep other people's metadata, and do not recreate a deleted Lease", async (t) => {
    const { options, path, names } = await fixture.namespace()
    const metadata = { name: 'shared', labels: { team: 'a' }, annotations: { note: 'b' } }
    await api('POST', path, { metadata })
    const claim = { ...claimOf('shared'), label: 'me' }
    const granted = await fixture.store(t, options).acquire(claim, call)
    assert.ok(granted.kind === 'granted')
    const { metadata: kept, spec } = await api('GET', `${path}/shared`)
    assert.deepEqual([kept.labels.team, kept.annotations.note], ['a', 'b'])
    assert.deepEqual([spec.holderIdentity, spec.leaseDurationSeconds], [`me_${granted.fence}`, 122])
    const front = await fixture.front(t, ({ method }, _, forward) =>
      method === 'PUT' ? api('DELETE', `${path}/shared`).then(forward) : forward(),
    )
    const renewal = await fixture.store(t, { ...options, server: front }).renew({ ...claim, ...granted }, call)
    assert.equal(renewal.kind, 'lost')
    assert.deepEqual(await names(), [])
  })

  test("another program's Lease expires by the server's clock, and is not listed", async (t) => {
    const { options, path } = await fixture.namespace()
    const leases = fixture.leases(t, options)
    const create = (name: string, year: number, leaseDurationSeconds?: number) => {
      const spec = { holderIdentity: 'node', renewTime: `${year}-01-01T00:00:00.000000Z`, leaseDurationSeconds }
      return api('POST', path, { metadata: { name }, spec })
    }
    await Promise.all([create('behind', 2001, 600), create('ahead', 2999, 1), create('endless', 2001)])
    await using _ = await leases.acquire('ahead', { waitMs: 30_000 })
    for (const key of ['behind', 'endless']) assert.equal(await leases.tryAcquire(key), null)
    assert.equal((await leases.inspect('behind'))?.label, 'node')
    const listed = []
    for await (const { key } of leases.list()) listed.push(key)
    assert.deepEqual(listed, ['ahead'])
  })

  // Before 1.25, a renewal left the time in managedFields as it was. A later server keeps it until the next renewal.
  for (const [name, gitVersion, isBehind] of [
    ['Kubernetes 1.24', 'v1.24.17-eks-1', true],
    ['a server that hides its version', undefined, true],
    ['a server that has just been upgraded', 'v1.25.0', false],
  ] as const) {
    test(`on ${name}, another program's Lease is taken only after it stays unchanged`, async (t) => {
      const { options } = await fixture.namespace()
      let [renewals, nowMs] = [0, Date.UTC(2030, 0)]
      let renewedAtMs = nowMs
      const front = await fixture.front(t, ({ method, url }, response) => {
        const reply = (status: number, body: object) =>
          response.writeHead(status, { date: new Date(nowMs).toUTCString() }).end(JSON.stringify(body))
        if (url === '/version') return reply(gitVersion ? 200 : 403, { gitVersion })
        const managedFields = [{ time: '2029-01-01T00:00:00Z' }]
        const metadata = { name: 'shared', uid: 'u', resourceVersion: String(renewals), managedFields }
        const renewTime = new Date(isBehind ? 0 : renewedAtMs).toISOString()
        const spec = { holderIdentity: 'node', leaseDurationSeconds: 15, renewTime }
        reply(200, { kind: 'Lease', metadata, ...(method === 'GET' && { spec }) })
      })
      const store = fixture.store(t, { ...options, server: front })
      const attemptAfter = async (seconds: number) => {
        nowMs += seconds * 1_000
        return (await store.acquire(claimOf('shared'), call)).kind
      }
      for (const _ of [1, 2, 3]) {
        renewals++
        renewedAtMs = nowMs
        assert.deepEqual([await attemptAfter(0), await attemptAfter(16)], ['held', 'held'])
      }
      assert.equal(await attemptAfter(1), 'granted')
    })
  }

  test("a new process takes another program's expired Lease at its first attempt", async (t) => {
    const { options, path } = await fixture.namespace()
    const spec = { holderIdentity: 'node', renewTime: '2001-01-01T00:00:00.000000Z', leaseDurationSeconds: 1 }
    await api('POST', path, { metadata: { name: 'dead' }, spec })
    const attempt = async () => (await fixture.store(t, options).acquire(claimOf('dead'), call)).kind === 'granted'
    await until('the Lease is taken', attempt)
  })

  test('a listing follows every page', async (t) => {
    const { options } = await fixture.namespace()
    const front = await fixture.front(t, (request, _, forward) => {
      request.url = request.url?.replace('limit=500', 'limit=2')
      forward()
    })
    const store = fixture.store(t, { ...options, server: front })
    const keys = ['a', 'b', 'c', 'd', 'e']
    for (const key of keys) await store.acquire(claimOf(key), call)
    const listed = []
    for await (const { key } of store.list?.('default', '', call) ?? []) listed.push(key)
    assert.deepEqual(listed, keys)
  })

  test('a listing continues when its snapshot has expired', async (t) => {
    const { options, path } = await fixture.namespace()
    const keys = ['a', 'b', 'c']
    for (const key of keys) await fixture.store(t, options).acquire(claimOf(key), call)
    let pages = 0
    const front = await fixture.front(t, (request, response, forward) => {
      request.url = request.url?.replace('limit=500', 'limit=2')
      if (++pages !== 2) return forward()
      const metadata = { continue: new URLSearchParams(request.url?.slice(path.length)).get('continue') }
      response.writeHead(410).end(JSON.stringify({ kind: 'Status', reason: 'Expired', metadata }))
    })
    const listed = []
    for await (const { key } of fixture.store(t, { ...options, server: front }).list('default', '', call))
      listed.push(key)
    assert.deepEqual([listed, pages], [keys, 3])
  })

  test('holdfast and kube-scheduler exclude each other', async (t) => {
    const { name, options, path } = await fixture.namespace()
    const leases = fixture.leases(t, options)
    const holder = async () => (await api('GET', `${path}/scheduler`)).spec
    const first = await leases.acquire('scheduler', { label: 'me' })
    const config = join(server.home, 'scheduler.json')
    const timing = { leaseDuration: '8s', renewDeadline: '7s', retryPeriod: '200ms' }
    const settings = {
      apiVersion: 'kubescheduler.config.k8s.io/v1',
      kind: 'KubeSchedulerConfiguration',
      clientConnection: { kubeconfig: fixture.kubeconfig(name) },
      delayCacheUntilActive: true,
      leaderElection: { resourceNamespace: name, resourceName: 'scheduler', ...timing },
    }
    writeFileSync(config, JSON.stringify(settings))
    const env = { PATH: process.env.PATH, HOME: server.home }
    const scheduler = spawnOwned(['kube-scheduler', [`--config=${config}`, '--secure-port=0', '-v=4']], { env })
    t.after(() => stopChild(scheduler, 'SIGKILL'))
    let log = ''
    scheduler.stderr?.on('data', (text) => (log += text))
    const refusals = () => log.split(`lock is held by me_${first.fence} and has not yet expired`).length - 1
    await until('the scheduler is refused', async () => refusals() >= 3, 60_000).catch(() => assert.fail(log))
    assert.equal(await first.release(), 'released')

    await until('the scheduler leads', async () => (await holder()).holderIdentity !== '')
    const { holderIdentity, renewTime } = await holder()
    await until('it renews', async () => (await holder()).renewTime !== renewTime)
    assert.equal(await leases.tryAcquire('scheduler'), null)
    assert.equal((await leases.inspect('scheduler'))?.label, holderIdentity)
    await assert.rejects(leases.revoke('scheduler', { force: true }), /does not use holdfast/)

    await stopChild(scheduler, 'SIGKILL')
    const last = await holder()
    await using second = await leases.acquire('scheduler', { waitMs: 60_000 })
    assert.ok(Date.now() >= Date.parse(last.renewTime) + 8_000, "the scheduler's lease was cut short")
    assert.ok(second.fence > first.fence)
  })
})

describe('pruning', { concurrency: true }, () => pruningChecks(fixture))

describe('the connection', () => {
  async function proxied(t: TestContext) {
    const proxy = await tcpProxy({ port: server.port })
    t.after(() => proxy.close())
    const options = { ...(await fixture.namespace()).options, server: `https://127.0.0.1:${proxy.port}` }
    return { proxy, open: (environment = systemEnvironment()) => fixture.store(t, { ...options, environment }) }
  }

  test('a 429 is retried after the time that the server asks for, with a warning', async (t) => {
    const { options } = await fixture.namespace()
    const writtenAt: number[] = []
    const front = await fixture.front(t, ({ method }, response, forward) => {
      if (method !== 'POST' || writtenAt.push(performance.now()) > 1) return forward()
      response.writeHead(429, { 'retry-after': '2' }).end('Too many requests, please try again later.')
    })
    const codes: string[] = []
    const leases = fixture.leases(t, { ...options, server: front }, { onWarning: ({ code }) => void codes.push(code) })
    assert.equal((await leases.tryRun('throttled', () => {})).ran, true)
    const [refused = 0, retried = 0] = writtenAt
    assert.equal(writtenAt.length, 2)
    assert.ok(retried - refused >= 1_990, `retried after ${retried - refused} ms`)
    assert.deepEqual(codes, ['HOLDFAST_THROTTLED'])
  })

  test('a write whose reply is lost to a reset is repeated, and recognized', async (t) => {
    const { options } = await fixture.namespace()
    let writes = 0
    const front = await fixture.front(t, ({ method }, response, forward) => {
      if (method === 'POST' && ++writes === 1) t.mock.method(response, 'writeHead', () => response.destroy())
      forward()
    })
    assert.equal((await fixture.store(t, { ...options, server: front }).acquire(claimOf('k'), call)).kind, 'granted')
    assert.equal(writes, 2)
  })

  test('silent connections cost one timeout, however many are idle', async (t) => {
    const { proxy, open } = await proxied(t)
    const store = open()
    const { key } = claimOf('k')
    await Promise.all([1, 2, 3, 4].map(() => store.inspect(key, call)))
    assert.equal(proxy.counts.connections, 4)
    proxy.silence()
    await assert.rejects(store.inspect(key, { signal: AbortSignal.timeout(100) }))
    assert.equal(await store.inspect(key, { signal: AbortSignal.timeout(20_000) }), null)
  })

  test('a timeout keeps the idle connections while others answer', async (t) => {
    const { proxy, open } = await proxied(t)
    const store = open()
    const { key } = claimOf('k')
    await Promise.all([1, 2, 3, 4].map(() => store.inspect(key, call)))
    proxy.delay({ replies: 1_000 })
    const answered = store.inspect(key, call)
    await sleep(500)
    const timeout = new AbortController()
    const late = assert.rejects(store.inspect(key, { signal: timeout.signal }))
    await answered
    timeout.abort()
    await late
    await Promise.all([1, 2, 3].map(() => store.inspect(key, call)))
    assert.equal(proxy.counts.connections, 4)
  })

  test('the first call after a freeze succeeds', async (t) => {
    const { proxy, open } = await proxied(t)
    await checkThaw(t, [proxy], open)
  })

  test('keeps up with steady load at a 60 ms round trip', async (t) => {
    const { proxy, open } = await proxied(t)
    await checkDistantLoad(t, proxy, open)
  })
})
