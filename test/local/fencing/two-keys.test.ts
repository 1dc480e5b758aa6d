/** Leases on different keys that are presented to one resource, and the limits of the HTTP header. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import {
  checkFence,
  type Fenced,
  fencedFetch,
  fencingToken,
  fileGuard,
  type HttpGuard,
  httpGuard,
  type Objects,
  objectGuard,
  type Run,
  readFencingToken,
  rowGuard,
  sqliteGuard,
} from '../../../src/fencing/index.js'
import { openDatabase } from '../../support/sqlite/database.js'

const directory = mkdtempSync(join(tmpdir(), 'holdfast-'))
after(() => rmSync(directory, { recursive: true }))
const database = openDatabase()
database.exec('CREATE TABLE jobs (id INTEGER PRIMARY KEY, lock_version BIGINT NOT NULL DEFAULT 0)')
database.exec('INSERT INTO jobs (id) VALUES (1)')
const run: Run = ({ sql, params }) => {
  const statement = database.prepare(sql)
  return /^select|returning/i.test(sql) ? statement.all(...params) : statement.run(...params)
}

function oneObject(): Objects {
  let stored: Awaited<ReturnType<Objects['get']>> = null
  return {
    get: async () => stored,
    async put(_, body) {
      stored = { body: Buffer.from(body), version: 'any' }
      return true
    },
    delete: async () => {},
  }
}

const serve =
  (guard: HttpGuard): typeof fetch =>
  async (input, init) =>
    (await guard.hono({ req: { raw: new Request(input, init) } }, async () => {})) ?? new Response()
const put = (guard: HttpGuard, lease: Fenced) =>
  fencedFetch(lease, serve(guard))('http://localhost/', { method: 'PUT' })

const objects = oneObject()
const guards: Record<string, (lease: Fenced) => unknown> = {
  sqliteGuard: (lease) => sqliteGuard(database, { resource: 'a' }).advance(lease),
  checkFence: (lease) => checkFence(lease, { dialect: 'sqlite', run, resource: 'b' }),
  rowGuard: (lease) => rowGuard({ dialect: 'sqlite', run, table: 'jobs' }).advance(lease, { id: 1 }),
  fileGuard: (lease) => fileGuard(database, join(directory, 'file')).write(lease, 'text'),
  objectGuard: (lease) => objectGuard(objects, 'object').advance(lease),
  httpGuard: (lease) => put(httpGuard(sqliteGuard(database, { resource: 'c' }), { exempt: [] }), lease),
}

for (const [name, advance] of Object.entries(guards)) {
  test(`${name} names both keys, and still calls a former holder stale`, async () => {
    const attempt = async (key: string, fence: bigint) => advance({ key, fence })
    await attempt('permit 0', 5n)
    await attempt('permit 1', 6n)
    await assert.rejects(attempt('permit 0', 5n), {
      code: 'ERR_LEASE_STALE_FENCE',
      current: 6n,
      otherKey: 'permit 1',
      message: /^fence 5 of key "permit 0" cannot be compared with fence 6 of key "permit 1"/,
    })
    await assert.rejects(
      attempt('permit 1', 4n),
      (error: Error) => !('otherKey' in error) && /stale/.test(error.message),
    )
  })
}

test('a token from another process is called stale, with a reminder of the rule', () => {
  const guard = sqliteGuard(database, { resource: 'elsewhere' })
  database.exec("INSERT INTO holdfast_fences VALUES ('elsewhere', '', 9)")
  assert.throws(
    () => guard.advance({ key: 'mine', fence: 1n }),
    /is stale .* set fenceFloor .* must hold the same key, "mine"$/,
  )
})

test('httpGuard names the required key and the presented one', async () => {
  const response = await put(httpGuard(sqliteGuard(database), { key: 'permit 0', exempt: [] }), {
    key: 'permit 1',
    fence: 1n,
  })
  assert.equal(response.status, 400)
  assert.match(await response.text(), /permit 0.*permit 1/)
})

test('a header may have the longest key and scope of a lease, and no more', async () => {
  const longest = { key: 'é'.repeat(512), fence: 2n ** 53n - 1n, scope: '€'.repeat(85) }
  assert.deepEqual(readFencingToken(fencingToken(longest)), longest)
  const send = serve(httpGuard({ advance() {} }, { exempt: [] }))
  const [key, scope] = ['1; key=', '1; key=c; scope=']
  for (const value of [key + 'x'.repeat(1_025), scope + '%C3%A9'.repeat(128), scope + 'x'.repeat(5_000)]) {
    const response = await send('http://localhost/', { method: 'PUT', headers: { 'Fencing-Token': value } })
    assert.equal(response.status, 400)
  }
  assert.equal(readFencingToken(key + 'x'.repeat(1e7)), null)
})
