/** An HTTP/2 connection can carry only 2^30 requests. These tests skip ahead to the last ones. */
import assert from 'node:assert/strict'
import http2 from 'node:http2'
import { syncBuiltinESMExports } from 'node:module'
import { mock, test } from 'node:test'
import { etcdFixture } from '../../support/etcd/fixture.js'
import { grpcProxy } from '../../support/etcd/proxy.js'
import { until } from '../../support/waiting/until.js'

const fixture = await etcdFixture({ auth: true })
const connects = mock.method(http2, 'connect').mock
syncBuiltinESMExports()

function skipAhead(endpoint: string): http2.ClientHttp2Session[] {
  const sessions = connects.calls
    .filter((each) => each.arguments[0] === endpoint && !each.result.destroyed)
    .map(({ result }) => result)
  assert.notEqual(sessions.length, 0)
  for (const session of sessions) session.setNextStreamID(2 ** 31 - 41)
  return sessions
}

test('a distant client under load changes connections without a failure', async (t) => {
  const proxy = await fixture.proxy(t)
  proxy.delay(30)
  const leases = fixture.leases(t, {}, { endpoints: proxy.endpoints })
  await using held = await leases.acquire('held')
  await using awaited = await fixture.leases(t).acquire('awaited')
  const waiter = leases.run('awaited', () => 'served')
  let old: http2.ClientHttp2Session[] = []
  await Promise.all(
    [0, 1, 2, 3].map(async (caller) => {
      for (let i = 0; i < 15; i++) {
        if (caller === 0 && i === 3) old = skipAhead(proxy.endpoints)
        assert.equal((await leases.tryRun(`key ${caller}`, () => held.renew())).ran, true)
      }
    }),
  )
  await awaited.release()
  assert.equal(await waiter, 'served')
  await until('the old connection is closed', async () => old.every(({ destroyed }) => destroyed))
  await held.release()
  await leases.close()
})

test('a request that is waiting for a login survives the change', async (t) => {
  const { endpoints, rules, count } = await grpcProxy(t, fixture.cluster.port)
  const store = fixture.store(t, { endpoints })
  const inspect = () => store.inspect({ namespace: 'default', name: 'free' }, { signal: t.signal })
  await inspect()
  const logins = count('Authenticate')
  const expired = { error: [16, 'etcdserver: invalid auth token'] }
  Object.assign(rules, { Range: expired, Txn: expired, Authenticate: { delayMs: 500 } })
  const waiting = inspect()
  await until('the login starts', async () => count('Authenticate') > logins)
  Object.assign(rules, { Range: {}, Txn: {} })
  skipAhead(endpoints)
  assert.deepEqual(await Promise.all([waiting, inspect()]), [null, null])
})
