/** Only the parameters that are named here may turn TLS on. The tests read the first bytes that a store sends. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { test } from 'node:test'
import { ADAPTERS, parseStoreUrl } from '../../../src/connect/store-url.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'

const TLS_KEYS = ['tls', 'ca', 'cert', 'key', 'verify', 'serverName']
/** These select another kind of server than the one that listens here. */
const OTHER_SERVERS = ['socket', 'sentinelUser', 'sentinelPasswordFile']
/** Each parameter gets the first value that it accepts. */
const VALUES = ['yes', '10s', '4', '100000', 'table', 'session', 'none', '{key}']

const TLS_HANDSHAKE = '1603'
const POSTGRES_TLS_REQUEST = '0000000804d2162f'

async function startsTls(kind: string, query: string, added = {}): Promise<boolean> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const description = parseStoreUrl(`${kind}://u:p@127.0.0.1:${server.address().port}?${query}`)
  const parameters = { ...description.parameters, ...added }
  const store = await ADAPTERS[kind].open({ ...description, parameters }, { trustRestart: false })
  store.probe({ signal: new AbortController().signal }).catch(() => {})
  const [socket] = await once(server, 'connection')
  const [bytes] = await once(socket, 'data')
  server.close()
  socket.destroy()
  await store.close()
  return [TLS_HANDSHAKE, POSTGRES_TLS_REQUEST].some((start) => bytes.toString('hex').startsWith(start))
}

function sampleQueries(kind: string, base: string): string[] {
  const accepts = (query: string) => {
    try {
      return Boolean(parseStoreUrl(`${base}?${query}`))
    } catch {
      return false
    }
  }
  return Object.entries(ADAPTERS[kind].parameters).flatMap(([key, { name }]) => {
    if (TLS_KEYS.includes(key) || OTHER_SERVERS.includes(key)) return []
    const queries = VALUES.map((value) => `${name}=${value}`)
    const query = [...queries, ...queries.map((each) => `${each}&locks=table`)].find(accepts)
    assert.ok(query, `add a valid value of ${name} to VALUES in tls-keys.test.ts, or its key to TLS_KEYS`)
    return query
  })
}

for (const kind of ['redis', 'postgres', 'etcd', 'zookeeper'])
  test(`${kind}: no other parameter turns TLS on`, async () => {
    for (const query of sampleQueries(kind, `${kind}://host`)) assert.equal(await startsTls(kind, query), false, query)
    // Every store has this option, and no URL does, so it stands for a parameter that is added later.
    assert.equal(await startsTls(kind, '', { environment: systemEnvironment() }), false)
  })

// A MySQL client sends nothing until it has been greeted.
test('mysql: no other parameter changes the transport', () => {
  for (const query of sampleQueries('mysql', 'mysql://host/app'))
    assert.deepEqual(parseStoreUrl(`mysql://host/app?${query}`).transport, {}, query)
})

test('the TLS parameters do turn it on', async () => {
  for (const [kind, query] of [
    ['zookeeper', 'tls=yes'],
    ['zookeeper', 'tls-verify=no'],
    ['postgres', 'sslmode=no-verify'],
  ])
    assert.equal(await startsTls(kind, query), true, query)
})
