/** The edges of a reader's token. `test/integration/fencing/paused-holder.test.ts` presents one to every guard. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  checkFence,
  fencedFrom,
  fencingToken,
  httpGuard,
  objectGuard,
  readFencingToken,
  sqliteGuard,
} from '../../../src/fencing/index.js'
import { createLeases, FenceScopeError } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { openDatabase } from '../../support/sqlite/database.js'

const reader = { key: 'k', fence: 0n, readFence: 5n, scope: '' }

test('the token survives JSON and the header, and never becomes that of a writer', async () => {
  await using leases = createLeases(memoryStore(), { fenceScope: 'eu' })
  await using lease = await leases.readWrite('k', { fencedReads: true }).read.acquire()
  const expected = { key: 'k', fence: 0n, readFence: lease.readFence, scope: 'eu' }
  assert.deepEqual([fencedFrom(JSON.stringify(lease)), readFencingToken(fencingToken(lease))], [expected, expected])
  assert.equal(fencingToken(reader), '0; key=k; read=5')
  for (const header of ['5; key=k; read=5', '0; key=k; read=0', '0; key=k; read='])
    assert.equal(readFencingToken(header), null)
  assert.throws(() => fencedFrom({ key: 'k', fence: '0', readFence: 5 }), TypeError)
  await assert.rejects(checkFence(lease, { dialect: 'sqlite', run: assert.fail }), RangeError)
})

test('advance() ignores only a higher token of the same key and scope', async () => {
  const guard = sqliteGuard(openDatabase(), { resource: 'shared' })
  assert.throws(() => guard.advance({ ...reader, readFence: 0n }), /fencedReads: true/)
  assert.throws(() => guard.advance({ ...reader, readFence: 2n ** 60n }), /ceiling/)
  guard.advance({ key: 'other', fence: 9n })
  assert.throws(() => guard.advance(reader), { otherKey: 'other' })
  assert.throws(() => guard.advance({ ...reader, scope: 'eu' }), FenceScopeError)
  await assert.rejects(objectGuard({}, 'report', { by: 'owner' }).advance(reader), /by: 'fence'/)
})

test('an ended reader cannot store the first token, which would let an ended writer in', async () => {
  await using leases = createLeases(memoryStore())
  const lock = leases.readWrite('k', { fencedReads: true })
  const formerReader = await lock.read.acquire()
  await formerReader.release()
  const formerWriter = await lock.write.acquire()
  await formerWriter.release()
  const guard = sqliteGuard(openDatabase())
  const refusal = { name: 'LeaseLostError', message: /no stored token/ }
  assert.throws(() => guard.advance(formerReader), refusal)
  assert.throws(() => guard.write(formerWriter, assert.fail), refusal)
  await lock.read.run((lease) => guard.advance(lease))
  guard.advance(formerReader)
})

function service(options) {
  const { hono } = httpGuard(sqliteGuard(openDatabase()), options)
  return async (method: string, token: string) => {
    const raw = new Request('http://service/', { method, headers: { 'fencing-token': token } })
    return (await hono({ req: { raw } }, async () => {}))?.status ?? 200
  }
}

test('with fencedReads: false, a read cannot lock writers out, and a reader is told so', async () => {
  const status = service({ key: 'k', fencedReads: false })
  for (const method of ['GET', 'HEAD', 'OPTIONS']) assert.equal(await status(method, '0; key=k; read=9000'), 400)
  assert.deepEqual([await status('GET', '9000; key=k'), await status('PUT', '6; key=k')], [200, 200])
  assert.throws(() => service({ fencedReads: 'no' }), TypeError)
})

test('httpGuard records the token of a reader if it is allowed to, and refuses its writes', async () => {
  for (const options of [{ fencedReads: true }, { exempt: [] }]) {
    const status = service(options)
    assert.deepEqual([await status('GET', '0; key=k; read=5'), await status('GET', '0; key=k; read=4')], [200, 200])
    assert.deepEqual([await status('PUT', '3; key=k'), await status('PUT', '0; key=k; read=9')], [409, 400])
    assert.equal(await status('PUT', '6; key=k'), 200)
  }
})
