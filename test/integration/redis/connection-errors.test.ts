/** Errors for unsafe servers, bad credentials and wrong endpoints. None may reveal a password. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { createServer, type Socket } from 'node:net'
import { after, describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { StoreUnavailableError, StoreUnsafeError } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { captureAcquireError, SECRET } from '../../support/redis/errors.js'
import { waitForLoss } from '../../support/redis/events.js'
import { redisFixture } from '../../support/redis/fixture.js'
import { redisServer } from '../../support/servers/redis.js'
import { CLIENTS } from '../../support/servers/redis-clients.js'

const [DRIVER = assert.fail('no client library')] = CLIENTS
/** Gives a call timeout of 200 ms, for endpoints that may never reply. */
const BRIEF = { ttlMs: 1200 }

describe('unsafe servers', () => {
  test('B062: a server with an eviction policy is rejected unless allowEviction is set', async () => {
    const server = await redisServer({ args: ['--maxmemory', '20mb', '--maxmemory-policy', 'volatile-ttl'] })
    const permissive = await redisFixture(server, DRIVER, { renewEveryMs: 300, store: { allowEviction: true } })
    const fixture = await redisFixture(server, DRIVER)
    try {
      for (const policy of ['allkeys-lru', 'volatile-lru', 'allkeys-random', 'volatile-ttl']) {
        await server.send('CONFIG', 'SET', 'maxmemory-policy', policy)
        const error = await captureAcquireError(DRIVER, { port: server.port })
        assert.ok(error instanceof StoreUnsafeError, `${error}`)
        assert.ok(error.message.startsWith(`redis at 127.0.0.1:${server.port} may evict leases`), error.message)
        assert.match(
          error.message,
          new RegExp(
            `maxmemory_policy:${policy}.*cache.*turn-off-eviction.*allowEviction \\(allow-eviction=yes in a URL\\)$`,
          ),
        )
      }

      // Control: with allowEviction, the lease is granted and then evicted.
      const lease = await permissive.leases.acquire('k')
      await server.send('EVAL', 'for i = 1, 30000 do redis.pcall("SET", "data:" .. i, string.rep("x", 1000)) end', 0)
      assert.equal(await server.send('GET', 'holdfast:lease:default:k'), null, 'it was evicted')
      assert.equal((await waitForLoss(lease)).reason, 'missing')
      assert.equal(await lease.release(), 'lost')

      await assert.rejects(fixture.leases.acquire('k', { waitMs: 0 }), StoreUnsafeError)
      await server.send('FLUSHALL')
      await server.send('CONFIG', 'SET', 'maxmemory-policy', 'noeviction')
      await sleep(1100)
      // The same store notices the corrected configuration.
      await (await fixture.leases.acquire('again', { waitMs: 0 })).release()
    } finally {
      await Promise.all([fixture.end(), permissive.end()])
      await server.end()
    }
  })

  test('probe() warns about allowEviction', async () => {
    const server = await redisServer({ args: ['--maxmemory', '100mb', '--maxmemory-policy', 'allkeys-lfu'] })
    const client = await DRIVER.open({ port: server.port, connect: false })
    const store = redisStore(client, { allowEviction: true, trustRestart: true })
    try {
      const { findings } = await store.probe({ signal: new AbortController().signal })
      const warnings = findings.filter(({ message }) => message.includes('evict'))
      assert.deepEqual(
        warnings.map(({ level }) => level),
        ['warning'],
      )
      assert.match(warnings[0]?.message ?? '', /allowEviction .* is set and maxmemory-policy is allkeys-lfu/)
    } finally {
      await store.close()
      DRIVER.close(client)
      await server.end()
    }
  })

  test('a replica is rejected', async () => {
    const master = await redisServer()
    const replica = await redisServer({ args: ['--replicaof', '127.0.0.1', `${master.port}`] })
    try {
      const error = await captureAcquireError(DRIVER, { port: replica.port })
      assert.ok(error instanceof StoreUnsafeError, `${error}`)
      assert.match(
        error.message,
        new RegExp(`:${replica.port} is a replica of 127.0.0.1:${master.port} .*Connect to the master`),
      )
    } finally {
      await Promise.all([master.end(), replica.end()])
    }
  })
})

interface Expectation {
  readonly description: string
  readonly pattern: RegExp
  readonly waitMs?: number
}

describe('authentication failures', async () => {
  const server = await redisServer({ password: SECRET })
  after(() => server.end())
  const port = server.port
  for (const library of CLIENTS) {
    for (const [description, user, pattern] of [
      ['no password', {}, /could not acquire "k": authentication failed: .*requires a password.* \(NOAUTH .*\)$/],
      ['a wrong password', { password: `${SECRET}?` }, /"k": authentication failed: .*\(WRONGPASS .*\)$/],
      ['an unknown user', { username: 'who', password: SECRET }, /authentication failed: .*\(WRONGPASS .*\)$/],
      [
        'a nonexistent database',
        { password: SECRET, database: 99 },
        /, database 99 could not acquire "k": .*DB index is out of range/,
      ],
    ] as const) {
      test(`${library.name}: ${description}`, async () => {
        const error = await captureAcquireError(library, { port, ...user })
        assert.ok(error instanceof StoreUnavailableError, `${error}`)
        assert.equal(error.code, 'ERR_LEASE_UNAVAILABLE')
        assert.match(error.message, pattern)
        assert.match(error.message, new RegExp(`^redis at 127\\.0\\.0\\.1:${port}`))
      })
    }
  }
})

const HTTP = 'HTTP/1.1 400 Bad Request\r\nContent-Length: 15\r\nConnection: close\r\n\r\n400 Bad Request'
const CLOSED_EARLY =
  /could not acquire "k": connection closed before the first reply \(.+\).*twemproxy.*TLS.*maxclients/
const NOT_REDIS =
  /could not acquire "k": (invalid response: .*not a Redis server|connection closed before the first reply)/
const NO_RESPONSE = /could not acquire "k": timed out: (no response|could not connect and authenticate) within 2000? ms/

const NON_REDIS_SERVERS: readonly (Expectation & { readonly respond: (socket: Socket) => void })[] = [
  {
    description: 'a web server',
    respond: (socket) => void socket.once('data', () => socket.end(HTTP)),
    pattern: NOT_REDIS,
  },
  {
    description: 'an SSH server',
    respond: (socket) => void socket.write('SSH-2.0-OpenSSH_9.2p1\r\n'),
    pattern: /not a Redis server|no response within 200 ms/,
  },
  { description: 'a server that never replies', respond: (socket) => void socket.resume(), pattern: NO_RESPONSE },
  { description: 'a server that closes the connection', respond: (socket) => void socket.end(), pattern: CLOSED_EARLY },
  {
    description: 'a server that always replies OK',
    respond: (socket) => void socket.on('data', () => socket.write('+OK\r\n')),
    pattern: /invalid response|has no run_id|no response within/,
  },
]

describe('endpoints that are not Redis', { concurrency: true }, () => {
  for (const { description, respond, pattern } of NON_REDIS_SERVERS) {
    test(`${description}, through every library`, async () => {
      const sockets = new Set<Socket>()
      const server = createServer((socket) => {
        sockets.add(socket.on('error', () => {}))
        respond(socket)
      }).listen(0, '127.0.0.1')
      await once(server, 'listening')
      try {
        const { port } = server.address() as AddressInfo
        for (const library of CLIENTS) {
          for (const user of [{}, { password: SECRET }]) {
            const error = await captureAcquireError(
              library,
              { port, ...user },
              pattern.source.includes('no response') ? BRIEF : {},
            )
            assert.ok(error instanceof StoreUnavailableError, `${error}`)
            assert.match(error.message, pattern, library.name)
          }
        }
      } finally {
        for (const socket of sockets) socket.destroy()
        server.close()
      }
    })
  }

  test('a closed port, through every library', async () => {
    const port = await freePort()
    const address = `127.0.0.1:${port}`
    const remedy = 'Start the server, or correct the host and port'
    for (const library of CLIENTS) {
      const error = await captureAcquireError(library, { port, password: SECRET })
      assert.ok(error instanceof StoreUnavailableError, `${error}`)
      assert.equal(
        error.message,
        `redis at ${address} could not acquire "k": connect ECONNREFUSED ${address}. ${remedy}`,
      )
    }
  })
})

test('TLS mismatches and untrusted certificates are reported', async () => {
  const server = await redisServer({ tls: true })
  const tls = { ca: server.ca ?? '' }
  try {
    for (const library of CLIENTS) {
      const toTls = await captureAcquireError(library, { port: server.tlsPort ?? 0, password: SECRET })
      assert.match(toTls.message, CLOSED_EARLY, library.name)
      const toPlain = await captureAcquireError(library, { port: server.port, host: 'localhost', tls })
      assert.match(toPlain.message, /this port does not use TLS. Use redis:/, library.name)
      const untrusted = await captureAcquireError(library, {
        port: server.tlsPort ?? 0,
        host: 'localhost',
        tls: { ca: '' },
      })
      assert.match(
        untrusted.message,
        /could not acquire "k": .*not trusted \(self-signed certificate in certificate chain.*\(ca=.*tls-verify=no/,
        library.name,
      )
      for (const error of [toTls, toPlain, untrusted]) assert.ok(error instanceof StoreUnavailableError, `${error}`)
    }
  } finally {
    await server.end()
  }
})
