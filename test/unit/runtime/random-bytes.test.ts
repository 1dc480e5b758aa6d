import assert from 'node:assert/strict'
import { test } from 'node:test'
import { randomBytes, randomText } from '../../../src/runtime/random-bytes.js'

test('randomBytes returns the requested length, never repeats and covers all byte values', () => {
  const seen = new Set<string>()
  const values = new Set<number>()
  for (let i = 0; i < 5_000; i++) {
    const bytes = randomBytes(20)
    assert.equal(bytes.length, 20)
    seen.add(bytes.toString('hex'))
    for (const byte of bytes) values.add(byte)
  }
  assert.equal(seen.size, 5_000)
  assert.equal(values.size, 256)
  assert.equal(randomBytes(5_000).length, 5_000, 'a request larger than the pool')
})

test('randomText encodes the requested number of bytes and shares none with other calls', () => {
  const seen = new Set<string>()
  for (let i = 0; i < 2_000; i++) {
    const text = randomText(20)
    assert.match(text, /^[\w-]{27}$/)
    seen.add(text).add(randomBytes(20).toString('base64url'))
  }
  assert.equal(seen.size, 4_000)
})
