/** Tests of connection handling that apply to both PostgreSQL and MySQL. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Claim } from '../../../src/store.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { plainClaim } from '../core/claims.js'
import { runChild } from '../processes/child.js'
import { until } from '../waiting/until.js'
import { openSessionStore } from './stores.js'
import type { Database } from './takeover.js'

const IDLE_PROGRAM = new URL('../children/session-idle.js', import.meta.url)
const call = { signal: new AbortController().signal }
const claimOf = (name: string): Claim => plainClaim(name, { key: { namespace: 'connections', name }, ttlMs: 30_000 })

export function connectionTests(database: Database): void {
  const open = async (t: TestContext, ...args: Parameters<typeof openSessionStore>) => {
    const store = await openSessionStore(...args)
    t.after(() => store.close())
    return store
  }
  const behindProxy = async (t: TestContext, latencyMs = 0) => {
    const proxy = await tcpProxy({ port: database.config.port, latencyMs })
    t.after(() => proxy.close())
    return { proxy, proxied: { ...database, config: { ...database.config, port: proxy.port } } }
  }

  test('a blocked event loop neither ends a healthy connection nor times out a new one', async (t) => {
    let connections = 0
    const [warm, cold] = [await open(t, database, {}, async () => connections++), await open(t, database)]
    await warm.acquire(claimOf('warm'), call)
    await warm.release(claimOf('warm'), call)
    const pending = [warm.acquire(claimOf('blocked'), call), cold.acquire(claimOf('cold'), call)]
    // Lets the statement be sent, but not the reply be read.
    for (let turn = 0; turn < 2; turn++) await new Promise(setImmediate)
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3_100)
    pending.push(warm.acquire(claimOf('blocked'), call))
    for (const { kind } of await Promise.all(pending)) assert.equal(kind, 'granted')
    assert.equal(connections, 1)
  })

  test("calls succeed after the event loop was blocked for a leaseless session's idle timeout", async (t) => {
    const { key } = claimOf('idle')
    // The proxy is blocked too, so its clients learn of the timeout only after they have sent their requests.
    const { proxied } = await behindProxy(t, 60)
    const openPair = (target: Database) => Promise.all([open(t, target), open(t, target)])
    const pairs = await Promise.all([database, proxied].map(openPair))
    await Promise.all(pairs.flat().map((store) => store.inspect(key, call)))
    const unsent = pairs.map(([reader]) => [
      reader.inspect(key, call),
      reader.peekRecord(key, call),
      reader.probe(call).then(Boolean),
    ])
    // MySQL rounds the timeout of 2,020 ms up to whole seconds.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, database.kind === 'mysql' ? 3_200 : 2_200)
    const results = pairs.map(([, taker], n) =>
      Promise.all([taker.acquire(claimOf(`after idle ${n}`), call).then(({ kind }) => kind), ...unsent[n]]),
    )
    for (const result of await Promise.all(results)) assert.deepEqual(result, ['granted', null, [], true])
  })

  describe('connections', { concurrency: true }, () => {
    for (const pending of ['keepalive', 'request'])
      test(`a finished program exits although a ${pending} gets no reply`, async (t) => {
        const { proxy, proxied } = await behindProxy(t)
        const { code, stderr } = await runChild(IDLE_PROGRAM, [JSON.stringify(proxied), pending], {
          onStderr(child) {
            proxy.hole()
            child.kill('SIGUSR2')
            setTimeout(() => child.kill('SIGKILL'), 20_000).unref()
          },
        })
        assert.deepEqual([code, stderr], [0, 'ready'])
      })

    test('connectTimeoutMs limits a slow connect function', async (t) => {
      const slow = (connectTimeoutMs: number) => open(t, database, { connectTimeoutMs }, () => sleep(3_200))
      await assert.rejects((await slow(100)).probe(call), /timed out after 100 ms.*connectTimeoutMs/)
      assert.equal((await (await slow(30_000)).acquire(claimOf('slow'), call)).kind, 'granted')
    })

    test('close() abandons a connection attempt', async (t) => {
      const store = await open(t, database, {}, () => new Promise(() => {}))
      const rejected = assert.rejects(store.probe(call), /the store is closed/)
      await store.close()
      await rejected
    })

    test('a connection that was replaced while unresponsive is closed after its last lease', async (t) => {
      const { proxy, proxied } = await behindProxy(t)
      const store = await open(t, proxied)
      const claim = claimOf('replaced')
      await store.acquire(claim, call)
      proxy.hang()
      const probes: Promise<unknown>[] = []
      await until('a second connection is opened', async () => {
        probes.push(store.probe({ signal: new AbortController().signal }))
        await sleep(100)
        return proxy.open === 2
      })
      proxy.heal()
      await Promise.all(probes)
      assert.equal((await store.release(claim, call)).kind, 'released')
      await until('one connection is left', async () => proxy.open === 1)
    })
  })
}
