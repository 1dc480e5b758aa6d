/** What the heartbeat thread does with the other parts of a lease when one is revoked during a block. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { slotKey } from '../../../src/patterns/shared-keys.js'
import { permitKey } from '../../../src/util/derived-keys.js'
import { cliFixture, MAIN } from '../../support/cli/fixture.js'
import { withRaw } from '../../support/sqlite/raw.js'
import { blockUntil } from '../../support/thread/workers.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()

test('writers and groups of permits stop renewing, and the other keys of acquireAll() do not', async () => {
  const path = join(cli.directory, 'parts.db')
  const options = { heartbeat: 'thread', ttlMs: 30_000, renewEveryMs: 300, onWarning() {} }
  await using leases = await connect(`sqlite:${path}`, options)
  const writer = await leases.readWrite('written').write.acquire()
  const permits = await leases.semaphore('pool', { limit: 2 }).acquireMany(2)
  const group = await leases.acquireAll(['a', 'b'])
  const reader = await leases.readWrite('awaited').read.acquire()
  const pending = assert.rejects(leases.readWrite('awaited').write.acquire(), { reason: 'revoked' })
  const renewals = (pattern: string) =>
    withRaw(path, (database) =>
      database
        .prepare('SELECT count(*) AS parts, sum(renewals) AS total FROM holdfast_leases WHERE name LIKE ?')
        .get(pattern),
    )
  await until('the writer waits for the reader', async () => Number(renewals('awaited#%').parts) === 64)
  const waiting = (await leases.inspect(slotKey('awaited', 0))).label === 'holdfast-writer' ? 0 : 1
  const parts = ['written#%', permitKey('pool', 1), slotKey('awaited', waiting)]

  // Nothing below lets the event loop run or checks a lease, so the application learns of no loss.
  for (const key of ['written', 'pool', 'a', 'awaited'])
    execFileSync(process.execPath, [MAIN, 'revoke', '--store', `sqlite:${path}`, key], { stdio: 'ignore' })
  const afterRenewalsOfB = () => {
    const target = Number(renewals('b').total) + 3
    blockUntil('"b" is renewed', () => Number(renewals('b').total) >= target)
    return parts.map((part) => Number(renewals(part).total))
  }
  const [before, after] = [afterRenewalsOfB(), afterRenewalsOfB()]
  const reasons = [writer, permits, group].map(({ signal }) => signal.reason.reason)
  await Promise.all([pending, ...[writer, permits, group, reader].map((each) => each.release())])
  assert.deepEqual(after, before)
  assert.deepEqual(reasons, Array(3).fill('revoked'))
})
