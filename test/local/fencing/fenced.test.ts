/** `fencedFrom`, the ceiling and `fileGuard`. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import {
  chmodSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  statSync,
  symlinkSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, test } from 'node:test'
import { Worker } from 'node:worker_threads'
import { type Fenced, fencedFrom, fileGuard, sqliteGuard } from '../../../src/fencing/index.js'
import { createLeases, FenceScopeError, StaleFenceError } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { openDatabase } from '../../support/sqlite/database.js'

const lease = (fence: bigint, scope = '') => ({ key: 'job', fence, scope })

describe('fencedFrom', () => {
  test('round-trips a lease and its scope through JSON', async () => {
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

  test('is exact around 2^53 and 2^63', () => {
    for (const fence of [2n ** 53n - 1n, 2n ** 53n + 1n, 2n ** 63n - 1n])
      assert.equal(fencedFrom(`{"key":"job","fence":"${fence}"}`).fence, fence)
  })

  test('rejects numeric tokens and malformed input', () => {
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
    assert.throws(() => fencedFrom('not JSON'), TypeError)
  })
})

test('the ceiling is configurable, and by default accepts tokens from a clock that is years ahead', () => {
  const database = openDatabase()
  const inTenYears = BigInt(Date.now() + 3_650 * 86_400_000) * 1000n
  sqliteGuard(database).advance(lease(inTenYears))
  assert.throws(() => sqliteGuard(database).advance(lease(2n ** 53n)), /ceiling/)
  sqliteGuard(database, { ceiling: 2n ** 62n }).advance(lease(2n ** 53n))
  assert.throws(() => sqliteGuard(database, { ceiling: 5n }).advance(lease(6n)), RangeError)
  assert.throws(() => sqliteGuard(database, { resource: 'scoped' }).advance(lease(1n, 7 as never)), TypeError)
  database.close()
})

test('fencedFrom keeps the namespace, also of a write lease', async (t) => {
  for (const namespace of [undefined, 'default', 'shop']) {
    const leases = createLeases(memoryStore(), { namespace })
    t.after(() => leases.close())
    const copied = (held: Fenced) => fencedFrom(JSON.stringify(held)).namespace ?? 'default'
    assert.equal(await leases.run('job', copied), namespace ?? 'default')
    assert.equal(await leases.readWrite('other').write.run(copied), namespace ?? 'default')
  }
  assert.throws(() => fencedFrom({ key: 'job', fence: '1', namespace: 7 }), /namespace must be a string/)
})

describe('fileGuard', () => {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-file-'))
  const database = openDatabase(join(directory, 'fences.db'))
  after(() => {
    database.close()
    rmSync(directory, { recursive: true, force: true })
  })
  const path = join(directory, 'report.json')
  const left = () => readdirSync(directory).filter((name) => name.includes('.tmp'))

  test('replaces the file, unless the token is stale or from another scope', async () => {
    const guard = fileGuard(database, path)
    await guard.write(lease(5n), 'first')
    await guard.write(lease(6n), Buffer.from('second'))
    await assert.rejects(guard.write(lease(5n), 'late'), StaleFenceError)
    await assert.rejects(guard.write(lease(9n, 'eu'), 'foreign'), FenceScopeError)
    assert.equal(readFileSync(path, 'utf8'), 'second')
    assert.deepEqual(left(), [])
  })

  test("an explicit undefined resource finds the token that is stored under the lease's key", async () => {
    fileGuard(database, path, { resource: lease(6n).key }).advance(lease(60n))
    await assert.rejects(fileGuard(database, path, { resource: undefined }).write(lease(50n), 'late'), StaleFenceError)
  })

  test('worker threads never share a temporary file', async () => {
    const module = new URL('../../../src/fencing/index.js', import.meta.url).href
    const driver = new URL('../../support/sqlite/database.js', import.meta.url).href
    const code = `
      const { workerData: { path, directory, module, driver }, parentPort } = require('node:worker_threads')
      import(module).then(async ({ fileGuard }) => {
        const database = (await import(driver)).openDatabase(directory + '/fences.db')
        for (let i = 0; i < 30; i++)
          await fileGuard(database, path).write({ key: 'job', fence: 7n }, String(i % 10).repeat(100_000))
        parentPort.postMessage('done')
      })`
    const threads = [0, 1, 2].map(
      () => new Worker(code, { eval: true, workerData: { path, directory, module, driver } }),
    )
    await Promise.all(threads.map((thread) => once(thread, 'message')))
    assert.match(readFileSync(path, 'utf8'), /^(\d)\1{99999}$/)
    assert.deepEqual(left(), [])
  })

  test('preserves permissions and resolves symbolic links', async () => {
    chmodSync(path, 0o600)
    const link = join(directory, 'link')
    symlinkSync(directory, link)
    const through = fileGuard(database, join(link, 'report.json'))
    await assert.rejects(through.write(lease(1n), 'late'), StaleFenceError)
    await through.write(lease(8n), 'third')
    assert.equal(statSync(path).mode & 0o777, 0o600)
    symlinkSync(path, join(directory, 'report'))
    await fileGuard(database, join(directory, 'report')).write(lease(8n), 'fourth')
    assert.equal(readFileSync(path, 'utf8'), 'fourth')
  })

  test('a link whose target does not exist yet stays a link, and shares the token of the target', async () => {
    const [first, second, target] = ['first', 'second', 'later/target'].map((name) => join(directory, name))
    symlinkSync('second', first)
    symlinkSync('current/target', second)
    symlinkSync('later', join(directory, 'current'))
    const early = fileGuard(database, first)
    mkdirSync(join(directory, 'later'))
    await early.write(lease(5n), 'new')
    for (const name of [first, second, target])
      await assert.rejects(fileGuard(database, name).write(lease(4n), 'late'), StaleFenceError)
    assert.deepEqual([lstatSync(first).isSymbolicLink(), readFileSync(target, 'utf8')], [true, 'new'])
  })

  test('the token of a file that does not exist yet is stored under its real path', () => {
    fileGuard(database, join(directory, 'unwritten')).advance(lease(5n))
    const resource = join(realpathSync(directory), 'unwritten')
    assert.throws(() => sqliteGuard(database, { resource }).advance(lease(4n)), StaleFenceError)
  })

  test('a loop of links is refused', () => {
    symlinkSync('loop', join(directory, 'loop'))
    assert.throws(() => fileGuard(database, join(directory, 'loop')), /form a loop/)
  })

  test('a failed write rejects and leaves no temporary file', async () => {
    const guard = fileGuard(database, join(directory, 'absent', 'report.json'))
    await assert.rejects(guard.write(lease(1n), 'x'), { code: 'ENOENT' })
    // The target is a directory.
    await assert.rejects(fileGuard(database, directory).write(lease(1n), 'x'), /EISDIR|ENOTEMPTY|EEXIST/)
    assert.deepEqual(left(), [])
    assert.deepEqual(
      readdirSync(tmpdir()).filter(
        (name) => name.startsWith(directory.slice(tmpdir().length + 1)) && name.endsWith('.tmp'),
      ),
      [],
    )
  })
})
