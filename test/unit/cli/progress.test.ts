/** The cause that `holdfast run` gives for a lease that it could not renew. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Progress } from '../../../src/cli/run/progress.js'
import { CallTimeoutError } from '../../../src/core/store-errors.js'

const silent = new CallTimeoutError(500)
const locked = new CallTimeoutError(500, 'another transaction has locked a lease table')
const refused = new Error('connect ECONNREFUSED')

function causeAfter(renewalError, releaseError) {
  const progress = new Progress({}, 'dump', async () => null, { quiet: true, waitMs: 0, limit: 1 })
  if (renewalError) progress.observe({ type: 'at-risk', error: renewalError, remainingMs: 1_000 })
  progress.observe({ type: 'released', outcome: 'lost', error: releaseError })
  return progress.renewalError
}

test('a timeout of the release explains a renewal that timed out for an unknown reason', () => {
  assert.equal(causeAfter(silent, locked), locked)
})

test('any other outcome of the release leaves the cause alone', () => {
  assert.equal(causeAfter(silent, undefined), silent)
  assert.equal(causeAfter(silent, refused), silent)
  assert.equal(causeAfter(locked, silent), locked)
  assert.equal(causeAfter(refused, locked), refused)
  assert.equal(causeAfter(null, locked), null)
})
