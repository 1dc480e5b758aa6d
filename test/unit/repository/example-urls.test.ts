import assert from 'node:assert/strict'
import { test } from 'node:test'
import { redactText } from '../../../src/util/redact.js'
import { readShipped } from '../../support/repository/shipped.js'

/** Help is printed as it is, and the torture command writes the passwords of its own servers to their files. */
const UNMASKED = /^(?:src\/(?:cli\/specs|verification)|lab\/(?:cli\/\w+\/spec|torture|simulation))\b/
const COMMENT = /^\s*(?:\/?\*|\/\/)/

test('errors and warnings do not mask their own examples of URLs', () => {
  const examples = readShipped()
    .filter(({ path }) => !UNMASKED.test(path))
    .flatMap(({ text }) => text.split('\n'))
    .filter((line) => line.includes('://') && !COMMENT.test(line))
    .flatMap((line) => line.match(/[\w+]*:\/\/[^\s'`]+/g) ?? [])
  assert.ok(examples.includes('redis://:password@host'))
  assert.deepEqual(
    examples.filter((url) => redactText(url) !== url),
    [],
  )
})
