/** A URL's user cannot configure the client, so `connect()` must not depend on defaults of drivers and servers. */
import assert from 'node:assert/strict'
import dns from 'node:dns'
import { createRequire } from 'node:module'
import test from 'node:test'
import { connect, registerDrivers } from '../../../src/connect/index.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { redisServer } from '../../support/servers/redis.js'

test('ioredis 5 reaches a host that has only an IPv6 address', async (t) => {
  const server = await redisServer()
  t.after(() => server.end())
  registerDrivers({ ioredis: createRequire(import.meta.url)('ioredis-5') })
  const { lookup } = dns
  t.mock.method(dns, 'lookup', (host, options, done) => {
    if (host !== 'ipv6-only.invalid') return lookup(host, options, done)
    if (options.family === 4) return process.nextTick(done, new Error(`getaddrinfo ENOTFOUND ${host}`))
    // The IPv6 form of the address on which the server listens.
    lookup('::ffff:127.0.0.1', options, done)
  })
  const url = `redis://ipv6-only.invalid:${server.port}?trust-restart=yes`
  await using leases = await connect(url)
  assert.equal(await leases.run('k', () => 'ran'), 'ran')
  await using ipv4 = await connect(`${url}&family=4`)
  await assert.rejects(ipv4.tryAcquire('k'), /ENOTFOUND/)
})

test('a MySQL table commits its leases although the server turns autocommit off', async (t) => {
  const server = await mariadbServer()
  t.after(() => server.end())
  await server.sql("create user ordinary@'%'", "grant all on test.* to ordinary@'%'")
  const url = `mysql://ordinary@127.0.0.1:${server.port}/test?locks=table`
  for (const settings of ['autocommit = 0', "autocommit = 1, global init_connect = 'set autocommit = 0'"]) {
    await server.sql(`set global ${settings}`)
    await using holder = await connect(url, { ttlMs: 30_000 })
    await using other = await connect(url, { ttlMs: 30_000 })
    assert.equal(await other.inspect('k'), null)
    await holder.run('k', async (lease) => {
      await lease.renew()
      assert.equal((await other.inspect('k'))?.fence, lease.fence)
      assert.equal(await other.tryAcquire('k'), null)
    })
    assert.equal(await other.run('k', { waitMs: 0 }, () => 'ran'), 'ran')
  }
})
