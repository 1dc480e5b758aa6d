/** `httpGuard` with each supported framework, and its parsing of the header. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer, type RequestListener, request } from 'node:http'
import { createRequire } from 'node:module'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import fastify from 'fastify'
import { Hono } from 'hono'
import {
  fencedFetch,
  fencingToken,
  type HttpGuard,
  httpGuard,
  readFencingToken,
  sqliteGuard,
} from '../../../src/fencing/index.js'
import { StaleFenceError } from '../../../src/index.js'
import { checkTakeovers } from '../../support/fencing/takeovers.js'
import { openDatabase } from '../../support/sqlite/database.js'

const lease = (fence: bigint, key = 'job', scope = '') => ({ key, fence, scope })

interface Service {
  readonly url: string
  end(): Promise<unknown>
}

async function serve(listener: RequestListener): Promise<Service> {
  const server = createServer(listener).listen(0, '127.0.0.1')
  await once(server, 'listening')
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/`,
    async end() {
      if (!server.listening) return
      server.closeAllConnections()
      server.close()
      await once(server, 'close')
    },
  }
}

/** Each service responds with the fencing token of the accepted request. */
const SERVICES: Record<string, (guard: HttpGuard) => Promise<Service>> = {
  'node:http': (guard) =>
    serve(async (request, response) => {
      if (await guard.node(request, response)) response.end(`${guard.fencedOf(request)?.fence}`)
    }),
  express(guard) {
    // Express has no bundled type declarations.
    const app = createRequire(import.meta.url)('express')()
    app.use(guard.express)
    app.all('/', (request: object, response: { send(text: string): void }) =>
      response.send(`${guard.fencedOf(request)?.fence}`),
    )
    return serve(app)
  },
  async fastify(guard) {
    const app = fastify()
    app.addHook('preHandler', guard.fastify)
    app.all('/', async (request) => `${guard.fencedOf(request)?.fence}`)
    await app.listen({ port: 0, host: '127.0.0.1' })
    return { url: `http://127.0.0.1:${(app.server.address() as AddressInfo).port}/`, end: () => app.close() }
  },
  async hono(guard) {
    const app = new Hono()
    app.use(guard.hono)
    app.all('/', (context) => context.text(`${guard.fencedOf(context.req.raw)?.fence}`))
    return serve(async (request, response) => {
      const headers = new Headers(
        Object.entries(request.headersDistinct).flatMap(([name, all]) =>
          (all ?? []).map((value): [string, string] => [name, value]),
        ),
      )
      const result = await app.fetch(
        new Request(`http://${request.headers.host}/`, { method: request.method ?? 'GET', headers }),
      )
      response.writeHead(result.status, Object.fromEntries(result.headers)).end(await result.text())
    })
  },
}

describe('httpGuard', () => {
  let directory = ''
  before(() => {
    directory = mkdtempSync(join(tmpdir(), 'holdfast-http-'))
  })
  after(() => rmSync(directory, { recursive: true, force: true }))

  for (const [name, open] of Object.entries(SERVICES)) {
    test(`${name}: a rival before the check of a request, and before its guarded write`, async (t) => {
      const database = openDatabase()
      const keeper = { advance: (_lease): unknown => assert.fail() }
      const service = await open(httpGuard(keeper, { fencedReads: true }))
      t.after(() => service.end())
      const send = async (lease) => {
        const response = await fencedFetch(lease)(service.url, { method: lease.readFence ? 'GET' : 'POST' })
        return { key: lease.key, fence: BigInt(await response.text()) }
      }
      await checkTakeovers((gate, id) => {
        const guard = sqliteGuard(database, { resource: `${id}` })
        let content = ''
        const rival = { advance: guard.advance, write: (lease, value) => guard.write(lease, () => (content = value)) }
        const { advance, write } = gate.wrap({ ...rival }, ['advance', 'write'])
        keeper.advance = advance
        const gated = { advance: send, write: async (lease, value) => write(await send(lease), value) }
        return { gated, rival, read: () => content }
      })
    })

    test(`${name}: accepts current tokens and rejects stale ones, even after a restart`, async (t) => {
      const path = join(directory, `${name.replace(':', '-')}.db`)
      const start = async () => {
        const database = openDatabase(path)
        const service = await open(httpGuard(sqliteGuard(database), { fencedReads: false }))
        t.after(() => service.end().catch(() => {}))
        return { ...service, end: () => service.end().finally(() => database.close()) }
      }
      const first = await start()
      const post = (url: string, fence: bigint) => fencedFetch(lease(fence))(url, { method: 'POST' })
      assert.equal(await (await post(first.url, 7n)).text(), '7')
      assert.equal((await fetch(first.url)).status, 200, 'reading needs no fence')
      assert.equal((await fetch(first.url, { method: 'POST' })).status, 400)
      await assert.rejects(post(first.url, 6n), (error) => error instanceof StaleFenceError && error.current === 7n)
      await first.end()
      const second = await start()
      // Simulate a proxy that replays an old request.
      const replay = await fetch(second.url, { method: 'POST', headers: { 'fencing-token': fencingToken(lease(6n)) } })
      assert.equal(replay.status, 409)
      const { code, presented, current } = (await replay.json()) as Record<string, string>
      assert.deepEqual([code, presented, current], ['ERR_LEASE_STALE_FENCE', '6', '7'])
      await second.end()
    })
  }

  for (const options of [{ fencedReads: true }, { exempt: [] }, { exempt: ['OPTIONS'] }])
    test(`with ${JSON.stringify(options)}, no former holder writes after a holder's read`, async (t) => {
      const service = await SERVICES['node:http'](httpGuard(sqliteGuard(openDatabase()), options))
      t.after(() => service.end())
      const send = (fence: bigint, method: string) => fencedFetch(lease(fence))(service.url, { method })
      for (const fence of [1n, 2n]) assert.equal(await (await send(fence, 'GET')).text(), `${fence}`)
      for (const method of ['PUT', 'GET']) await assert.rejects(send(1n, method), StaleFenceError)
      assert.equal((await send(2n, 'PUT')).status, 200)
      assert.equal((await fetch(service.url)).status, options.fencedReads ? 200 : 400)
      assert.equal((await fetch(service.url, { headers: { 'fencing-token': '3' } })).status, 400)
    })

  test('the application must choose how reads are treated', () => {
    for (const options of [undefined, { key: 'job' }, { fencedReads: undefined }, { exempt: ['GET'] }])
      assert.throws(() => httpGuard({ advance() {} }, options), { name: 'TypeError', message: /fencedReads.*exempt/ })
  })

  test('rejects malformed, repeated and stale headers', async (t) => {
    const database = openDatabase()
    const guard = httpGuard(sqliteGuard(database), { key: ({ url }) => url.slice(1), exempt: [] })
    const service = await serve(async (request, response) => {
      if (await guard.node(request, response)) response.end('accepted')
    })
    t.after(() => service.end())
    const statusOf = async (headers: string[]) => {
      const sent = request(`${service.url}job`, { method: 'POST', headers: { 'fencing-token': headers } }).end()
      const [response] = await once(sent, 'response')
      response.resume()
      return response.statusCode
    }
    assert.equal(await statusOf(['7; key=job; scope=eu']), 200)
    const huge = `${2n ** 63n - 1n}`
    for (const wrong of [
      '',
      ' ',
      '7',
      '7;key=job',
      '07; key=job',
      '-7; key=job',
      '+7; key=job',
      '7.0; key=job',
      '7e3; key=job',
      '0x9; key=job',
      'NaN; key=job',
      '8; key=',
      '8; key=job; scope=eu; key=job',
      '8; key=job; scope=eu, 9; key=job; scope=eu',
      '8; key=%ZZ; scope=eu',
      '8; key=%ff; scope=eu',
      '8; key=other; scope=eu',
      `${huge}; key=job; scope=eu`,
      `${huge}0; key=job; scope=eu`,
      `${'9'.repeat(5_000)}; key=job; scope=eu`,
    ])
      assert.equal(await statusOf([wrong]), 400, wrong.slice(0, 60))
    assert.equal(await statusOf(['8; key=job; scope=eu', '9; key=job; scope=eu']), 400, 'two headers')
    for (const late of ['6; key=job; scope=eu', '9; key=job; scope=us', '9; key=job'])
      assert.equal(await statusOf([late]), 409, late)
    assert.equal(await statusOf(['7; key=job; scope=eu']), 200)
  })

  test('keys and scopes with special characters round-trip', () => {
    for (const key of ['a', 'a b', 'a;b=c,d', '"\'', 'ü/💡', '%41', '..', "!~*'()"])
      assert.deepEqual(readFencingToken(fencingToken(lease(1n, key, key))), lease(1n, key, key))
  })

  test('no request is accepted while the underlying guard fails', async () => {
    const guard = httpGuard({ advance: () => Promise.reject(new Error('database unavailable')) }, { exempt: [] })
    const errors: unknown[] = []
    const refused = new Promise<void>((resolve) => {
      const headers = { 'fencing-token': '7; key=job' }
      guard.express({ method: 'POST', url: '/', headers }, { writeHead() {}, end() {} }, (error) => {
        errors.push(error)
        resolve()
      })
    })
    await refused
    assert.match(`${errors}`, /database unavailable/)
    const reported: unknown[] = []
    const node = httpGuard(
      { advance: () => Promise.reject(new Error('unavailable')) },
      { exempt: [], onError: (error) => reported.push(error) },
    )
    const sent: unknown[] = []
    const response = { writeHead: (status: number) => sent.push(status), end: (body: string) => sent.push(body) }
    assert.equal(
      await node.node({ method: 'POST', url: '/', headers: { 'fencing-token': '7; key=job' } }, response),
      false,
    )
    assert.equal(sent[0], 503)
    assert.match(`${reported}`, /unavailable/)
  })

  test('rejects invalid arguments', () => {
    const make = httpGuard as (...given: unknown[]) => unknown
    for (const wrong of [
      [],
      [{}],
      [{ advance() {} }, { keys: 'a', exempt: [] }],
      [{ advance() {} }, { key: 7, exempt: [] }],
    ])
      assert.throws(() => make(...wrong), TypeError)
  })
})
