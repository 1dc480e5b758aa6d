/** What people see when it cannot work: one clear line, soon, and it works once the cause is gone. */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net'
import { after, describe, test } from 'node:test'
import type { Leases } from '../../../src/index.js'
import { Client } from '../../../src/stores/etcd/client/client.js'
import { KeySpace } from '../../../src/stores/etcd/keys.js'
import { resolveOptions } from '../../../src/stores/etcd/options.js'
import { probe } from '../../../src/stores/etcd/server-info.js'
import { etcdStore } from '../../../src/stores/etcd.js'
import { etcdFixture } from '../../support/etcd/fixture.js'
import { grpcProxy } from '../../support/etcd/proxy.js'
import { freePort } from '../../support/servers/launched.js'
import { until } from '../../support/until.js'

const [plain, secure, small] = await Promise.all([
  etcdFixture(),
  etcdFixture({ tls: true, auth: true, args: ['--auth-token-ttl=2'] }),
  etcdFixture({ args: ['--quota-backend-bytes=10000000'] }),
])

/** Returns the message of a failed acquire, which must be a single line without the password. */
async function refusal(leases: Leases): Promise<string> {
  const error = await leases.tryAcquire('k').then(
    () => assert.fail('granted'),
    (reason: Error) => reason,
  )
  assert.doesNotMatch(error.message, /\n|secret/)
  return error.message
}

async function speaking(greet: (socket: Socket) => void): Promise<string> {
  const server: Server = createServer((socket) => {
    socket.on('error', () => {})
    greet(socket)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  after(() => server.close())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

describe('etcd refuses, or is none', () => {
  const tls = secure.cluster.options.tls
  const of = (port: number, scheme = 'http') => ({ endpoints: `${scheme}://localhost:${port}` })

  test('each with its reason', async (t) => {
    const redis = await speaking(
      (socket) => void socket.on('data', () => socket.write("-ERR unknown command 'PRI'\r\n")),
    )
    const web = await speaking((socket) => void socket.on('data', () => socket.end('HTTP/1.1 400 Bad Request\r\n\r\n')))
    const mysql = await speaking((socket) => void socket.write('J\0\0\0\n5.5.5-10.11'))
    const silent = await speaking(() => {})
    const cases: [string, Parameters<typeof plain.leases>[2], RegExp][] = [
      ['a port where nobody listens', { endpoints: `http://127.0.0.1:${await freePort()}` }, /ECONNREFUSED/],
      ['another protocol', { endpoints: redis }, /is no etcd, or expects TLS/],
      ['a web server', { endpoints: web }, /is no etcd, or expects TLS/],
      ['one that speaks first', { endpoints: mysql }, /is no etcd, or expects TLS/],
      ['one that says nothing', { endpoints: silent }, /within 5000 ms/],
      ['TLS expected', of(secure.cluster.port), /is no etcd, or expects TLS/],
      ['TLS not spoken', of(plain.cluster.port, 'https'), /does not speak TLS/],
      ['a certificate of nobody known', of(secure.cluster.port, 'https'), /certificate is not trusted/],
      ['no password', { ...of(secure.cluster.port, 'https'), tls: tls ?? {} }, /wants a user name and a password/],
      [
        'a wrong password',
        { ...secure.cluster.options, auth: { username: 'app', password: 'secret' } },
        /the user name or the password is wrong/,
      ],
      [
        'another prefix than the user may use',
        { ...secure.cluster.options, prefix: 'other' },
        /no right to these keys/,
      ],
    ]
    for (const [what, options, expected] of cases) {
      const message = await refusal(plain.leases(t, {}, { ...options }))
      t.diagnostic(`${what}: ${message}`)
      assert.match(message, expected, what)
    }
  })

  test('a password where there are no users is no matter', async (t) => {
    const auth = { username: 'a', password: 'b' }
    assert.equal(await (await plain.leases(t, {}, { auth }).acquire('free')).release(), 'released')
  })

  test('B161: the token has run out, and the member was restarted: it logs in again, and the lease goes on', async (t) => {
    const lease = await secure.leases(t).acquire('token')
    const [member] = secure.cluster.members
    await member?.kill()
    await member?.start()
    await secure.cluster.ready()
    await until('it renews', async () => lease.renew().then(() => true))
    assert.equal(await lease.release(), 'released')
  })

  test('its space is used up: told what to do, and all is well once that was done', async (t) => {
    const leases = small.leases(t)
    const held = await leases.acquire('before')
    const value = 'x'.repeat(1_000_000)
    for (let answer = '', number = 0; !/space exceeded/.test(answer); number++)
      answer = JSON.stringify(await small.cluster.post('kv/put', { key: btoa(`fill ${number}`), value }))
    assert.match(await refusal(leases), /full and takes no writes .*alarm disarm/)
    const { findings } = await small.store(t).probe({ signal: new AbortController().signal })
    assert.ok(findings.some(({ message }) => /full and takes no writes/.test(message)))
    assert.equal(held.held, true)
    assert.equal(await held.release(), 'released', 'what frees is still done')
    await small.cluster.ctl('del', '--prefix', 'fill')
    const revision = /"revision":(\d+)/.exec(await small.cluster.ctl('get', 'none', '-w', 'json'))?.[1] ?? ''
    await small.cluster.ctl('compact', revision)
    await small.cluster.ctl('defrag')
    await small.cluster.ctl('alarm', 'disarm')
    await (await leases.acquire('k')).release()
  })

  test('a history that is never compacted fills the server: the probe says so', async (t) => {
    const { cluster } = plain
    const { servers, environment } = resolveOptions({ endpoints: cluster.urlOf(cluster.port) })
    const client = new Client(servers, environment)
    t.after(() => client.close())
    const hoards = async () => {
      const { findings } = await probe(client, new KeySpace('holdfast'), new AbortController().signal, 1n)
      return findings.some(({ message }) => /never been compacted in \d+ revisions/.test(message))
    }
    await (await plain.leases(t).acquire('k')).release()
    assert.equal(await hoards(), true)
    const revision = /"revision":(\d+)/.exec(await cluster.ctl('get', 'none', '-w', 'json'))?.[1] ?? ''
    await cluster.ctl('compact', revision)
    assert.equal(await hoards(), false)
  })

  test('members of different clusters, of which each would grant', async (t) => {
    const endpoints = [plain, small].map(({ cluster }) => cluster.urlOf(cluster.port))
    const leases = plain.leases(t, {}, { endpoints })
    // One that is slow to answer is noticed a moment later.
    await until('it is refused', async () => {
      const refused = await leases.tryAcquire('mixed').catch((error) => error)
      await refused?.release?.()
      return refused?.code === 'ERR_LEASE_UNSAFE' && /are of different clusters/.test(refused.message)
    })
  })

  test('members of different clusters are detected even if Status requires root', async (t) => {
    const rules = { Status: { error: [7, 'etcdserver: permission denied'] } } as const
    const proxies = await Promise.all([plain, small].map(({ cluster }) => grpcProxy(t, cluster.port, rules)))
    const store = plain.store(t, { endpoints: proxies.map(({ endpoints }) => endpoints) })
    await until('the store is refused', () =>
      store.probe({ signal: new AbortController().signal }).then(
        () => false,
        ({ message }) => /are of different clusters/.test(message),
      ),
    )
  })

  test('garbage where a lease should be: said, and left as it is', async (t) => {
    await plain.cluster.ctl('put', 'holdfast/default/garbage/x', 'not ours')
    const leases = plain.leases(t)
    await assert.rejects(
      leases.acquire('garbage'),
      /at the key "holdfast\/default\/garbage\/x" stands .* no lease .*left as it is/,
    )
    assert.equal((await plain.keys('holdfast/default/garbage/')).length, 1)
    // It hides no others.
    const lease = await leases.acquire('garbled')
    const listed: string[] = []
    for await (const { key } of leases.list('garb')) listed.push(key)
    assert.deepEqual(listed, ['garbled'])
    await lease.release()

    await plain.cluster.ctl('put', 'holdfast/littered/@ahead', 'not ours')
    const littered = plain.leases(t, { namespace: 'littered' })
    await assert.rejects(littered.tryAcquire('k'), /at the key "holdfast\/littered\/@ahead", .* stands no number/)
  })

  test('options that are wrong are refused at once', () => {
    const wrong: [unknown, RegExp][] = [
      [{}, /endpoints must name a member/],
      [{ endpoints: [] }, /endpoints must name a member/],
      [{ endpoints: 'localhost:2379' }, /an endpoint is a URL such as/],
      [{ endpoints: 'http://a:secret@b' }, /give them as auth/],
      [{ endpoints: ['http://a', 'https://b'] }, /all begin with https/],
      [{ endpoints: 'http://a', tls: {} }, /tls is for endpoints that begin with https/],
      [{ endpoints: 'http://a', auth: 'secret' }, /auth must be an object/],
      [{ endpoints: 'http://a', prefix: '' }, /prefix must be a non-empty string/],
      [{ endpoints: 'http://a', endpoint: 'b' }, /knows no option "endpoint"/],
    ]
    for (const [options, expected] of wrong)
      assert.throws(
        () => etcdStore(options as never),
        (error: Error) => expected.test(error.message) && !/secret/.test(error.message),
        `${expected}`,
      )
  })
})
