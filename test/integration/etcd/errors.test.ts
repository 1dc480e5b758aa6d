/** Error messages for misconfiguration and server problems, and recovery once the cause is fixed. */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net'
import { after, describe, test } from 'node:test'
import { freePort } from '../../../lab/torture/servers/ports.js'
import type { Leases } from '../../../src/index.js'
import { Client } from '../../../src/stores/etcd/client/client.js'
import { KeySpace } from '../../../src/stores/etcd/keys.js'
import { resolveOptions } from '../../../src/stores/etcd/options.js'
import { probe } from '../../../src/stores/etcd/server-info.js'
import { etcdStore } from '../../../src/stores/etcd.js'
import { etcdFixture } from '../../support/etcd/fixture.js'
import { grpcProxy } from '../../support/etcd/proxy.js'
import { until } from '../../support/waiting/until.js'

const [plain, secure, small] = await Promise.all([
  etcdFixture(),
  etcdFixture({ tls: true, auth: true, args: ['--auth-token-ttl=2'] }),
  etcdFixture({ args: ['--quota-backend-bytes=10000000'] }),
])

/** Returns the message of a failed acquire, which must be a single line without the password. */
async function acquireErrorMessage(leases: Leases): Promise<string> {
  const error = await leases.tryAcquire('k').then(
    () => assert.fail('granted'),
    (reason: Error) => reason,
  )
  assert.doesNotMatch(error.message, /\n|secret/)
  return error.message
}

async function fakeServer(onConnection: (socket: Socket) => void): Promise<string> {
  const server: Server = createServer((socket) => {
    socket.on('error', () => {})
    onConnection(socket)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  after(() => server.close())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

describe('etcd errors', () => {
  const tls = secure.cluster.options.tls
  const of = (port: number, scheme = 'http') => ({ endpoints: `${scheme}://localhost:${port}` })

  test('connection and authentication errors name their cause', async (t) => {
    const redis = await fakeServer(
      (socket) => void socket.on('data', () => socket.write("-ERR unknown command 'PRI'\r\n")),
    )
    const web = await fakeServer(
      (socket) => void socket.on('data', () => socket.end('HTTP/1.1 400 Bad Request\r\n\r\n')),
    )
    const mysql = await fakeServer((socket) => void socket.write('J\0\0\0\n5.5.5-10.11'))
    const unresponsive = await fakeServer(() => {})
    const cases: [string, Parameters<typeof plain.leases>[2], RegExp][] = [
      ['a closed port', { endpoints: `http://127.0.0.1:${await freePort()}` }, /ECONNREFUSED/],
      ['another protocol', { endpoints: redis }, /is not etcd, or requires TLS/],
      ['a web server', { endpoints: web }, /is not etcd, or requires TLS \(use etcds:\/\/ in a store URL/],
      ['a MySQL server', { endpoints: mysql }, /is not etcd, or requires TLS/],
      ['an unresponsive server', { endpoints: unresponsive }, /no response within 5000 ms/],
      ['TLS expected', of(secure.cluster.port), /is not etcd, or requires TLS/],
      ['TLS not enabled', of(plain.cluster.port, 'https'), /does not use TLS/],
      ['an untrusted certificate', of(secure.cluster.port, 'https'), /certificate is not trusted/],
      ['no password', { ...of(secure.cluster.port, 'https'), tls: tls ?? {} }, /authentication required/],
      [
        'a wrong password',
        { ...secure.cluster.options, auth: { username: 'app', password: 'secret' } },
        /authentication failed/,
      ],
      ['a forbidden prefix', { ...secure.cluster.options, prefix: 'other' }, /permission denied.*key prefix/],
    ]
    for (const [what, options, expected] of cases) {
      const message = await acquireErrorMessage(plain.leases(t, {}, { ...options }))
      t.diagnostic(`${what}: ${message}`)
      assert.match(message, expected, what)
    }
  })

  test('credentials are ignored if authentication is disabled', async (t) => {
    const auth = { username: 'a', password: 'b' }
    assert.equal(await (await plain.leases(t, {}, { auth }).acquire('free')).release(), 'released')
  })

  test('B161: logs in again and keeps the lease when a restart invalidates the token', async (t) => {
    const lease = await secure.leases(t).acquire('token')
    const [member] = secure.cluster.members
    await member?.kill()
    await member?.start()
    await secure.cluster.ready()
    await until('a renewal succeeds', async () => lease.renew().then(() => true))
    assert.equal(await lease.release(), 'released')
  })

  test('a full database is reported with a remedy that works', async (t) => {
    const leases = small.leases(t)
    const held = await leases.acquire('before')
    const value = 'x'.repeat(1_000_000)
    for (let response = '', number = 0; !/space exceeded/.test(response); number++)
      response = JSON.stringify(await small.cluster.post('kv/put', { key: btoa(`fill ${number}`), value }))
    assert.match(await acquireErrorMessage(leases), /database is full .*alarm disarm/)
    const { findings } = await small.store(t).probe({ signal: new AbortController().signal })
    assert.ok(findings.some(({ message }) => /database is full/.test(message)))
    assert.equal(held.held, true)
    assert.equal(await held.release(), 'released', 'a release succeeds on a full database')
    await small.cluster.ctl('del', '--prefix', 'fill')
    const revision = /"revision":(\d+)/.exec(await small.cluster.ctl('get', 'none', '-w', 'json'))?.[1] ?? ''
    await small.cluster.ctl('compact', revision)
    await small.cluster.ctl('defrag')
    await small.cluster.ctl('alarm', 'disarm')
    await (await leases.acquire('k')).release()
  })

  test('probe warns if the cluster has never been compacted', async (t) => {
    const { cluster } = plain
    const { servers, environment } = resolveOptions({ endpoints: cluster.urlOf(cluster.port) })
    const client = new Client(servers, environment)
    t.after(() => client.close())
    const warnsOfCompaction = async () => {
      const { findings } = await probe(client, new KeySpace('holdfast'), new AbortController().signal, 1n)
      return findings.some(({ message }) => /never been compacted in \d+ revisions/.test(message))
    }
    await (await plain.leases(t).acquire('k')).release()
    assert.equal(await warnsOfCompaction(), true)
    const revision = /"revision":(\d+)/.exec(await cluster.ctl('get', 'none', '-w', 'json'))?.[1] ?? ''
    await cluster.ctl('compact', revision)
    assert.equal(await warnsOfCompaction(), false)
  })

  test('rejects endpoints from different clusters', async (t) => {
    const endpoints = [plain, small].map(({ cluster }) => cluster.urlOf(cluster.port))
    const leases = plain.leases(t, {}, { endpoints })
    // If one member responds slowly, the mismatch is only detected after the first call.
    await until('the store is refused', async () => {
      const refused = await leases.tryAcquire('mixed').catch((error) => error)
      await refused?.release?.()
      return refused?.code === 'ERR_LEASE_UNSAFE' && /different clusters/.test(refused.message)
    })
  })

  test('members of different clusters are detected even if Status requires root', async (t) => {
    const rules = { Status: { error: [7, 'etcdserver: permission denied'] } } as const
    const proxies = await Promise.all([plain, small].map(({ cluster }) => grpcProxy(t, cluster.port, rules)))
    const store = plain.store(t, { endpoints: proxies.map(({ endpoints }) => endpoints) })
    await until('the store is refused', () =>
      store.probe({ signal: new AbortController().signal }).then(
        () => false,
        ({ message }) => /different clusters/.test(message),
      ),
    )
  })

  test('an unreadable value is reported and left unchanged', async (t) => {
    await plain.cluster.ctl('put', 'holdfast/default/garbage/x', 'not ours')
    const leases = plain.leases(t)
    await assert.rejects(
      leases.acquire('garbage'),
      /"holdfast\/default\/garbage\/x" does not contain a lease record.*left unchanged/,
    )
    assert.equal((await plain.keys('holdfast/default/garbage/')).length, 1)
    // Other keys are still listed.
    const lease = await leases.acquire('garbled')
    const listed: string[] = []
    for await (const { key } of leases.list('garb')) listed.push(key)
    assert.deepEqual(listed, ['garbled'])
    await lease.release()

    await plain.cluster.ctl('put', 'holdfast/littered/@ahead', 'not ours')
    const littered = plain.leases(t, { namespace: 'littered' })
    await assert.rejects(littered.tryAcquire('k'), /"holdfast\/littered\/@ahead" .* not a number/)
  })

  test('rejects invalid options', () => {
    const wrong: [unknown, RegExp][] = [
      [{}, /endpoints must be one or more URLs/],
      [{ endpoints: [] }, /endpoints must be one or more URLs/],
      [{ endpoints: 'localhost:2379' }, /an endpoint must be a URL/],
      [{ endpoints: 'http://a:secret@b' }, /pass them as auth/],
      [{ endpoints: ['http://a', 'https://b'] }, /all begin with https/],
      [{ endpoints: 'http://a', tls: {} }, /tls option requires endpoints that begin with https/],
      [{ endpoints: 'http://a', auth: 'secret' }, /auth must be an object/],
      [{ endpoints: 'http://a', prefix: '' }, /prefix must be a non-empty string/],
      [{ endpoints: 'http://a', endpoint: 'b' }, /unknown option "endpoint"/],
    ]
    for (const [options, expected] of wrong)
      assert.throws(
        () => etcdStore(options as never),
        (error: Error) => expected.test(error.message) && !/secret/.test(error.message),
        `${expected}`,
      )
  })
})
