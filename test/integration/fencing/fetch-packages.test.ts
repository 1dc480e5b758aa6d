/** `fencedFetch()` with the `fetch` and the `Request` of other packages. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { createRequire } from 'node:module'
import { after, test } from 'node:test'
import { fencedFetch, httpGuard, sqliteGuard } from '../../../src/fencing/index.js'
import { StaleFenceError } from '../../../src/index.js'
import { consumerTool } from '../../support/host/packaging.js'
import { openDatabase } from '../../support/sqlite/database.js'

const load = createRequire(consumerTool('undici'))
const guard = httpGuard(sqliteGuard(openDatabase()), { fencedReads: false })
const server = createServer(async (request, response) => {
  if (await guard.node(request, response)) response.end(`${request.method} ${request.headers['x-tenant']}`)
}).listen(0, '127.0.0.1')
await once(server, 'listening')
after(() => server.close().closeAllConnections())
const url = `http://127.0.0.1:${server.address().port}/`

const nodeFetch = load('node-fetch')
const PACKAGES = {
  'Node.js': globalThis,
  undici: load('undici'),
  'node-fetch': { ...nodeFetch, fetch: nodeFetch.default },
}
const lease = (fence: bigint) => ({ key: 'report', fence })

for (const [name, { fetch, Request, Headers }] of Object.entries(PACKAGES)) {
  test(`${name}: a request keeps its headers, unless the second argument replaces them`, async () => {
    const request = () => new Request(url, { method: 'PUT', headers: { 'x-tenant': 'a' } })
    const send = async (...args) => (await fencedFetch(lease(2n), fetch)(...args)).text()
    assert.equal(await send(request()), 'PUT a')
    assert.equal(await send(request(), { headers: new Headers({ 'x-tenant': 'b' }) }), 'PUT b')
    assert.equal(await send(new URL(url), { method: 'PUT' }), 'PUT undefined')
  })

  test(`${name}: a stale token causes a StaleFenceError`, async () => {
    await (await fencedFetch(lease(2n), fetch)(url, { method: 'PUT' })).text()
    await assert.rejects(fencedFetch(lease(1n), fetch)(url, { method: 'PUT' }), StaleFenceError)
  })
}

test('a stale token causes a StaleFenceError although a wrapper has read the body', async () => {
  const logging = (...args) => fetch(...args).then((response) => response.text().then(() => response))
  await fencedFetch(lease(2n), logging)(url, { method: 'PUT' })
  await assert.rejects(fencedFetch(lease(1n), logging)(url, { method: 'PUT' }), StaleFenceError)
})
