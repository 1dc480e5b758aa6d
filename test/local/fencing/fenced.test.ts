/** What all guards share: fences that come from elsewhere, the ceiling, keys for what cannot compare fences, one file. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { chmodSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, test } from 'node:test'
import { Worker } from 'node:worker_threads'
import Database from 'better-sqlite3'
import { type Fenced, fencedFrom, fileGuard, idempotencyKey, sqliteGuard } from '../../../src/fencing/index.js'
import { createLeases, FenceScopeError, StaleFenceError } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'

const lease = (fence: bigint, scope = '') => ({ key: 'job', fence, scope })

describe('a fence that travels as JSON', () => {
  test('is exact: a lease goes there and back, with its scope', async () => {
    const leases = createLeases(memoryStore(), { fenceScope: 'eu' })
    const held = await leases.acquire('job')
    assert.equal(held.scope, 'eu')
    assert.deepEqual(fencedFrom(JSON.stringify(held)), lease(held.fence, 'eu'))
    assert.deepEqual(fencedFrom(JSON.parse(JSON.stringify(held))), lease(held.fence, 'eu'))
    await held.release()
    await leases.close()
    const plain = createLeases(memoryStore())
    const unnamed = await plain.acquire('job')
    assert.ok(!('scope' in unnamed.toJSON()))
    await unnamed.release()
    await plain.close()
  })

  test('2^53 ± 1, and near 2^63', () => {
    for (const fence of [2n ** 53n - 1n, 2n ** 53n + 1n, 2n ** 63n - 1n])
      assert.equal(fencedFrom(`{"key":"job","fence":"${fence}"}`).fence, fence)
  })

  test('a number is refused: it may have been rounded; so is everything else', () => {
    for (const wrong of [
      7,
      null,
      [],
      {},
      '{"key":"job","fence":9007199254740993}',
      { key: 'job', fence: '07' },
      { key: 'job', fence: '-1' },
      { fence: '1' },
    ])
      assert.throws(() => fencedFrom(wrong), TypeError, JSON.stringify(wrong))
    assert.throws(() => fencedFrom('nonsense'), TypeError)
  })
})

test('the ceiling: what no store reaches is refused, unless it is set higher; a clock that was years ahead once is none of that', () => {
  const database = new Database(':memory:')
  const inTenYears = BigInt(Date.now() + 3_650 * 86_400_000) * 1000n
  sqliteGuard(database).advance(lease(inTenYears))
  assert.throws(() => sqliteGuard(database).advance(lease(2n ** 53n)), /ceiling/)
  sqliteGuard(database, { ceiling: 2n ** 62n }).advance(lease(2n ** 53n))
  assert.throws(() => sqliteGuard(database, { ceiling: 5n }).advance(lease(6n)), RangeError)
  assert.throws(() => sqliteGuard(database, { resource: 'scoped' }).advance(lease(1n, 7 as never)), TypeError)
  database.close()
})

test('an idempotency key: the same for one holder and step, another for everything else', () => {
  const all: [Fenced, string][] = [
    [lease(1n), 'pay'],
    [lease(2n), 'pay'],
    [lease(1n), 'mail'],
    [lease(1n, 'eu'), 'pay'],
    [{ key: 'other', fence: 1n }, 'pay'],
  ]
  const keys = all.map(([lease, step]) => idempotencyKey(lease, step))
  assert.equal(new Set(keys).size, keys.length)
  assert.equal(idempotencyKey(lease(1n), 'pay'), keys[0])
  for (const key of keys) assert.match(key, /^holdfast-[\w-]{43}$/)
  assert.throws(() => idempotencyKey(lease(1n), ''), RangeError)
})

describe('fileGuard', () => {
  const folder = mkdtempSync(join(tmpdir(), 'holdfast-file-'))
  const database = new Database(join(folder, 'fences.db'))
  after(() => {
    database.close()
    rmSync(folder, { recursive: true, force: true })
  })
  const path = join(folder, 'report.json')
  const left = () => readdirSync(folder).filter((name) => name.includes('.tmp'))

  test('puts a whole new file in place, and leaves it where the fence is stale', async () => {
    const guard = fileGuard(database, path)
    await guard.write(lease(5n), 'first')
    await guard.write(lease(6n), Buffer.from('second'))
    await assert.rejects(guard.write(lease(5n), 'late'), StaleFenceError)
    await assert.rejects(guard.write(lease(9n, 'eu'), 'foreign'), FenceScopeError)
    assert.equal(readFileSync(path, 'utf8'), 'second')
    assert.deepEqual(left(), [])
  })

  test('threads of one process, which have its number and count alike, never meet in one temporary file', async () => {
    const module = new URL('../../../src/fencing/index.js', import.meta.url).href
    const code = `
      const { workerData: { path, folder, module }, parentPort } = require('node:worker_threads')
      import(module).then(async ({ fileGuard }) => {
        const database = new (require('better-sqlite3'))(folder + '/fences.db')
        for (let i = 0; i < 30; i++) await fileGuard(database, path).write({ key: 'job', fence: 7n }, String(i % 10).repeat(100_000))
        parentPort.postMessage('done')
      })`
    const threads = [0, 1, 2].map(() => new Worker(code, { eval: true, workerData: { path, folder, module } }))
    await Promise.all(threads.map((thread) => once(thread, 'message')))
    assert.match(readFileSync(path, 'utf8'), /^(\d)\1{99999}$/)
    assert.deepEqual(left(), [])
  })

  test('who may read the file stays as it is; behind a link it is the same file', async () => {
    chmodSync(path, 0o600)
    const link = join(folder, 'link')
    symlinkSync(folder, link)
    const through = fileGuard(database, join(link, 'report.json'))
    await assert.rejects(through.write(lease(1n), 'late'), StaleFenceError)
    await through.write(lease(8n), 'third')
    assert.equal(statSync(path).mode & 0o777, 0o600)
    symlinkSync(path, join(folder, 'report'))
    await fileGuard(database, join(folder, 'report')).write(lease(8n), 'fourth')
    assert.equal(readFileSync(path, 'utf8'), 'fourth')
  })

  test('a file that cannot be written is told, and nothing is left behind', async () => {
    const guard = fileGuard(database, join(folder, 'absent', 'report.json'))
    await assert.rejects(guard.write(lease(1n), 'x'), { code: 'ENOENT' })
    // A folder stands at its place.
    await assert.rejects(fileGuard(database, folder).write(lease(1n), 'x'), /EISDIR|ENOTEMPTY|EEXIST/)
    assert.deepEqual(left(), [])
    assert.deepEqual(
      readdirSync(tmpdir()).filter(
        (name) => name.startsWith(folder.slice(tmpdir().length + 1)) && name.endsWith('.tmp'),
      ),
      [],
    )
  })
})
