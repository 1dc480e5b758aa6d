import assert from 'node:assert/strict'
import { test } from 'node:test'
import { table } from '../../../src/cli/output/layout.js'
import { displayWidth, truncateEnd, truncateMiddle } from '../../../src/cli/output/width.js'

const FAMILY = '👨\u200d👩\u200d👧'

test('counts terminal cells per grapheme cluster', () => {
  assert.deepEqual(['', 'abc', '✅', FAMILY, '鍵', 'e\u0301', '🇩🇪', '…'].map(displayWidth), [0, 3, 2, 2, 2, 1, 2, 1])
})

test('truncation keeps grapheme clusters intact', () => {
  assert.equal(truncateEnd(FAMILY.repeat(3), 5), FAMILY.repeat(2))
  assert.equal(truncateMiddle(`${FAMILY}abcdef${FAMILY}`, 5), `${FAMILY}…${FAMILY}`)
  assert.equal(truncateMiddle('e\u0301'.repeat(9), 3), 'e\u0301…e\u0301')
})

test('table columns align after an emoji', () => {
  assert.equal(table([{ head: 'KEY' }, { head: 'N' }], [['✅', '1']]), 'KEY  N\n✅   1\n')
})
