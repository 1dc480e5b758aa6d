import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ScriptName } from '../../../src/stores/redis/lua/scripts.js'
import { decodeBatch } from '../../../src/stores/redis/protocol.js'

function decode(operation: ScriptName, ...lines: string[]) {
  const batch = decodeBatch(operation, ['ok', ...lines].join('\n'), lines.length)
  assert.ok(batch.kind === 'ok')
  return batch.replies
}

test('the meaning of a reply code depends on the operation', () => {
  assert.deepEqual(decode('renew', 't'), [{ kind: 'lost', reason: 'taken' }])
  assert.deepEqual(decode('release', 't b'), [{ kind: 'remote-handover', owner: 'b' }])
  assert.deepEqual(decode('revoke', 'd'), [{ kind: 'freed' }])
  const outcome = { kind: 'held', queued: true, holder: 'web 1', retryAfterMs: 250 }
  assert.deepEqual(decode('acquire', 'd 250 =web 1'), [{ kind: 'held', outcome, missedNotification: true }])
})

test('a malformed or failed reply does not affect the rest of its batch', () => {
  const kinds = decode('acquire', 'g ', 'g x', 'y', 'e SET OOM', 'g 7').map(({ kind }) => kind)
  assert.deepEqual(kinds, ['unusable', 'unusable', 'unusable', 'command-failed', 'granted'])
})

test('an invalid status line or reply count fails the batch with an unknown effect', () => {
  for (const text of ['', 'OK\ny', 'ok', 'ok\ny\ny'])
    assert.throws(() => decodeBatch('renew', text, 1), { effect: 'unknown', message: /invalid response/ })
})
