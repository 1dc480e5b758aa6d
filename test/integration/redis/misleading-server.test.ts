/** Server settings, errors and replies that could lead the store to a wrong conclusion. */

import assert from 'node:assert/strict'
import { readdirSync, statSync, truncateSync } from 'node:fs'
import { createServer, connect as tcp } from 'node:net'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { inspect } from 'node:util'
import type { Claim, HeldRef, Store } from '../../../src/store.js'
import type { RedisOptions } from '../../../src/stores/redis/options.js'
import { redisStore } from '../../../src/stores/redis.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'
import { CLIENTS, type ClientLibrary, loadDrivers, NEWEST_CLIENTS } from '../../support/servers/redis-clients.js'
import { until } from '../../support/waiting/until.js'

const ALWAYS = ['--appendonly', 'yes', '--appendfsync', 'always']
const EVERYSEC = ['--appendonly', 'yes', '--appendfsync', 'everysec']
const [library] = CLIENTS as [ClientLibrary, ...ClientLibrary[]]

const call = () => ({ signal: new AbortController().signal })
let owners = 0
const claim = (name: string, also: Partial<Claim> = {}): Claim => ({
  key: { namespace: 'n', name },
  owner: `secret-owner-${owners++}`,
  ttlMs: 20_000,
  lockDelayMs: 0,
  minHoldMs: 0,
  fenceFloor: 0n,
  queue: false,
  life: 'outlives-process',
  ...also,
})

async function withStore<T>(
  port: number,
  options: RedisOptions,
  work: (store: Store) => Promise<T>,
  { open, close } = library,
): Promise<T> {
  const client = await open({ port, connect: false })
  const store = redisStore(client, options)
  try {
    return await work(store)
  } finally {
    await store.close()
    close(client)
  }
}

async function withServer(args: readonly string[], work: (server: RedisServer) => Promise<void>): Promise<void> {
  const server = await redisServer({ args })
  try {
    await work(server)
  } finally {
    await server.end()
  }
}

const acquired = (server: RedisServer, name: string, options: RedisOptions, ttlMs = 20_000) =>
  withStore(server.port, options, (store) => store.acquire(claim(name, { ttlMs }), call()))

await loadDrivers()

describe('misleading server information', { concurrency: 4 }, () => {
  test('durable settings do not skip the grace period if the previous run was volatile', () =>
    withServer(ALWAYS, async (server) => {
      assert.equal((await acquired(server, 'a', { trustRestart: true })).kind, 'granted')
      await server.stop()
      await server.start({ args: EVERYSEC })
      await withStore(server.port, {}, (store) => store.probe(call()))
      // The server postpones writes to the AOF while a background fsync is running.
      await until('the AOF is written', async () =>
        /^aof_buffer_length:0\b/m.test(`${await server.send('INFO', 'persistence')}`),
      )
      // Simulate a crash that loses the last acknowledged write from the AOF.
      const log = join(server.directory, 'appendonlydir')
      const file = join(log, readdirSync(log).find((name) => name.includes('.incr.')) as string)
      const { size } = statSync(file)
      assert.equal((await acquired(server, 'job', { trustRestart: true }, 20_000)).kind, 'granted')
      await server.kill()
      truncateSync(file, size)
      await server.start({ args: ALWAYS })
      // The second client finds the persistence marker that the first has written.
      for (const client of ['first', 'second'])
        assert.equal((await acquired(server, 'job', {})).kind, 'not-ready', `the ${client} client did not wait`)
    }))

  test('every prefix of a durable server grants at once after a restart', () =>
    withServer(ALWAYS, async (server) => {
      for (const prefix of ['a', 'b']) await acquired(server, 'k', { prefix, trustRestart: true })
      await server.kill()
      await server.start()
      for (const prefix of ['a', 'b']) assert.equal((await acquired(server, 'other', { prefix })).kind, 'granted')
    }))

  test('min-replicas-to-write causes no warning while it has no effect', () =>
    withServer(['--min-replicas-to-write', '1'], async (server) => {
      const warns = async () => {
        const { findings } = await withStore(server.port, {}, (store) => store.probe(call()))
        return findings.some(({ message }) => message.includes('min-replicas-to-write'))
      }
      assert.equal(await warns(), true)
      await server.send('CONFIG', 'SET', 'min-replicas-max-lag', 0)
      assert.equal(await warns(), false, 'a maximum lag of 0 turns the setting off')
      await server.send('CONFIG', 'SET', 'min-replicas-max-lag', 10)
      await server.send('REPLICAOF', '127.0.0.1', server.port)
      assert.equal(await warns(), false, 'a replica needs no replicas')
    }))

  test('a generic ERR has an unknown effect, because a proxy can send it after execution', () =>
    withServer([], async (server) => {
      const proxy = createServer((client) => {
        const upstream = tcp(server.port, '127.0.0.1')
        let sentScript = false
        client.on('data', (data) => {
          sentScript ||= data.includes('\r\nEVALSHA')
          upstream.write(data)
        })
        upstream.on('data', (data) =>
          client.write(sentScript && !data.includes('NOSCRIPT') ? '-ERR Connection timed out\r\n' : data),
        )
        client.on('error', () => {}).on('close', () => upstream.destroy())
        upstream.on('error', () => {})
      })
      await new Promise<void>((resolve) => proxy.listen(0, '127.0.0.1', resolve))
      const { port } = proxy.address() as { port: number }
      await withStore(port, { trustRestart: true }, (store) =>
        assert.rejects(store.acquire(claim('k'), call()), { name: 'StoreError', effect: 'unknown' }),
      )
      proxy.close()
      assert.match(String(await server.send('GET', 'holdfast:lease:n:k')), /^hf1 /)
    }))

  test('owner tokens are redacted if the server echoes an unknown command', () =>
    withServer(['--rename-command', 'EVALSHA', ''], (server) =>
      withStore(server.port, { trustRestart: true }, async (store) => {
        const error = await store.acquire(claim('k'), call()).catch((error: unknown) => error)
        assert.match(String(error), /unknown command/)
        assert.doesNotMatch(inspect(error, { depth: null, showHidden: true }), /secret-owner/)
      }),
    ))

  test('a late reply is not mistaken for a clock jump', () =>
    withServer([], (server) =>
      withStore(server.port, { trustRestart: true }, async (store) => {
        await store.acquire(claim('warm'), call())
        for (const name of ['first', 'second']) {
          server.pause()
          const late = assert.rejects(store.acquire(claim(name, { ttlMs: 300 }), call()), /after its TTL had elapsed/)
          await sleep(900)
          server.resume()
          await late
        }
      }),
    ))

  for (const each of NEWEST_CLIENTS) {
    test(`${each.name}: probe() fetches current server information`, () =>
      withServer([], (server) => {
        const probing = async (store: Store) => {
          const { serverTimeMs = 0 } = await store.probe(call())
          const acquires = Array.from({ length: 200 }, (_, i) => store.acquire(claim(`k${i}`), call()))
          await Promise.all([store.probe(call()), ...acquires, store.probe(call())])
          await sleep(300)
          await server.send('CONFIG', 'SET', 'maxmemory', '100mb', 'maxmemory-policy', 'allkeys-lru')
          const later = await store.probe(call())
          assert.ok((later.serverTimeMs ?? 0) - serverTimeMs >= 300)
          assert.ok(later.findings.some(({ level }) => level === 'unsafe'))
        }
        return withStore(server.port, { trustRestart: true }, probing, each)
      }))
  }

  test('a fence counter with leading zeros is rejected, because tokens are compared as strings', () =>
    withServer([], (server) =>
      withStore(server.port, { trustRestart: true }, async (store) => {
        const first = claim('k')
        const grant = await store.acquire(first, call())
        assert.equal(grant.kind, 'granted')
        await server.send('SET', 'holdfast:fence', '0009999999999999999999')
        await assert.rejects(store.acquire(claim('other'), call()), /valid fence counter/)
        const held: HeldRef = { ...first, fence: (grant as { fence: bigint }).fence }
        await assert.rejects(store.renew({ ...held, fenceFloor: 5n }, call()), /valid fence counter/)
        assert.equal(await server.send('GET', 'holdfast:fence'), '0009999999999999999999')
      }),
    ))
})
