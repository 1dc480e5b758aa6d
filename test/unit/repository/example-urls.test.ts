import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { test } from 'node:test'
import { redactText } from '../../../src/util/redact.js'

/** Help is printed as it is, and the torture command writes the passwords of its own servers to their files. */
const UNMASKED = /^(?:cli.specs|verification)\b/
const COMMENT = /^\s*(?:\/?\*|\/\/)/

test('errors and warnings do not mask their own examples of URLs', () => {
  const files = readdirSync('src', { recursive: true, encoding: 'utf8' })
  const examples = files
    .filter((file) => file.endsWith('.ts') && !UNMASKED.test(file))
    .flatMap((file) => readFileSync(`src/${file}`, 'utf8').split('\n'))
    .filter((line) => line.includes('://') && !COMMENT.test(line))
    .flatMap((line) => line.match(/[\w+]*:\/\/[^\s'`]+/g) ?? [])
  assert.ok(examples.includes('redis://:password@host'))
  assert.deepEqual(
    examples.filter((url) => redactText(url) !== url),
    [],
  )
})
