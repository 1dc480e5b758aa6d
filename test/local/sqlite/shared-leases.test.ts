/** Read-write leases and several permits on SQLite. The network stores run these checks at a distance. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { slotKey } from '../../../src/patterns/shared-keys.js'
import { checkReadWrite, checkSeveralPermits } from '../../support/checks/shared-lease-checks.js'

async function open(t, ...options: object[]) {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-shared-'))
  const url = `sqlite:${join(directory, 'leases.db')}`
  const clients = await Promise.all(options.map((each) => connect(url, { ttlMs: 30_000, onWarning() {}, ...each })))
  t.after(() => Promise.all(clients.map((each) => each.close())).finally(() => rmSync(directory, { recursive: true })))
  return clients
}

test('readers, writers and callers of several permits all get their work done', async (t) => {
  const [a, b, c] = await open(t, {}, {}, {})
  await Promise.all([checkReadWrite([a, b]), checkSeveralPermits([a, b], c)])
})

test('with the heartbeat thread, synchronous code sees the loss of one slot', async (t) => {
  const [leases, admin] = await open(t, { heartbeat: 'thread', renewEveryMs: 500 }, {})
  const lease = await leases.readWrite('k').write.acquire()
  await admin.revoke(slotKey('k', 7))
  const pause = new Int32Array(new SharedArrayBuffer(4))
  while (lease.held) Atomics.wait(pause, 0, 0, 20)
  assert.throws(() => lease.assertHeld(), { key: 'k', reason: 'revoked' })
  assert.equal(await lease.release(), 'lost')
})
