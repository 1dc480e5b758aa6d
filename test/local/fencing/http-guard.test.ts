/** `httpGuard` before services of all kinds, and what it makes of headers of all kinds. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer, type RequestListener, request } from 'node:http'
import { createRequire } from 'node:module'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import Database from 'better-sqlite3'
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

/** Each answers with the fence of what it has accepted. */
const SERVICES: Record<string, (guard: HttpGuard) => Promise<Service>> = {
  'node:http': (guard) =>
    serve(async (request, response) => {
      if (await guard.node(request, response)) response.end(`${guard.fencedOf(request)?.fence}`)
    }),
  express(guard) {
    // It brings no declarations.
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
      const answer = await app.fetch(
        new Request(`http://${request.headers.host}/`, { method: request.method ?? 'GET', headers }),
      )
      response.writeHead(answer.status, Object.fromEntries(answer.headers)).end(await answer.text())
    })
  },
}

describe('httpGuard', () => {
  let folder = ''
  before(() => {
    folder = mkdtempSync(join(tmpdir(), 'holdfast-http-'))
  })
  after(() => rmSync(folder, { recursive: true, force: true }))

  for (const [name, open] of Object.entries(SERVICES)) {
    test(`${name}: accepts, refuses, and goes on doing so after a restart`, async (t) => {
      const path = join(folder, `${name.replace(':', '-')}.db`)
      const start = async () => {
        const database = new Database(path)
        const service = await open(httpGuard(sqliteGuard(database)))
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
      // As a proxy sends an old request once more.
      const replay = await fetch(second.url, { method: 'POST', headers: { 'fencing-token': fencingToken(lease(6n)) } })
      assert.equal(replay.status, 409)
      const { code, presented, current } = (await replay.json()) as Record<string, string>
      assert.deepEqual([code, presented, current], ['ERR_LEASE_STALE_FENCE', '6', '7'])
      await second.end()
    })
  }

  test('whatever is in the header: accepted only if it is exactly a fence', async (t) => {
    const database = new Database(':memory:')
    const guard = httpGuard(sqliteGuard(database), { key: ({ url }) => url.slice(1) })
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

  test('keys and scopes of all kinds go there and back', () => {
    for (const key of ['a', 'a b', 'a;b=c,d', '"\'', 'ü/💡', '%41', '..', "!~*'()"])
      assert.deepEqual(readFencingToken(fencingToken(lease(1n, key, key))), lease(1n, key, key))
  })

  test('a guard that fails lets nothing through', async () => {
    const guard = httpGuard({ advance: () => Promise.reject(new Error('the database is away')) })
    const errors: unknown[] = []
    const refused = new Promise<void>((resolve) => {
      const headers = { 'fencing-token': '7; key=job' }
      guard.express({ method: 'POST', url: '/', headers }, { writeHead() {}, end() {} }, (error) => {
        errors.push(error)
        resolve()
      })
    })
    await refused
    assert.match(`${errors}`, /the database is away/)
    const told: unknown[] = []
    const node = httpGuard(
      { advance: () => Promise.reject(new Error('away')) },
      { onError: (error) => told.push(error) },
    )
    const answers: unknown[] = []
    const response = { writeHead: (status: number) => answers.push(status), end: (body: string) => answers.push(body) }
    assert.equal(
      await node.node({ method: 'POST', url: '/', headers: { 'fencing-token': '7; key=job' } }, response),
      false,
    )
    assert.equal(answers[0], 503)
    assert.match(`${told}`, /away/)
  })

  test('wrong arguments are refused', () => {
    const make = httpGuard as (...given: unknown[]) => unknown
    for (const wrong of [[], [{}], [{ advance() {} }, { keys: 'a' }], [{ advance() {} }, { key: 7 }]])
      assert.throws(() => make(...wrong), TypeError)
  })
})
