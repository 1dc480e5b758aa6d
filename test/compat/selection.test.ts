import assert from 'node:assert/strict'
import { test } from 'node:test'
import { IS_SAMPLE } from '../support/host/sample.js'
import { pairTest } from './pair.js'
import { assertPreserved } from './snapshot.js'
import { hasFeature, releases, releasesBefore } from './versions.js'

const names = (versions) => versions.map(({ name }) => name)

test('CI compares with two releases, however many there are', () => {
  assert.equal(releases().length === 2, IS_SAMPLE)
  assert.equal(releases()[0].name, '99f2e19')
  assert.deepEqual([hasFeature(releases()[0], 'check'), hasFeature(releases().at(-1), 'check')], [false, true])
})

test('a check that needs particular releases always gets them', () => {
  assert.deepEqual(names(releasesBefore('stops', 'schedule')), ['a59c0fd', '5a912d3'])
})

test('a check without a release fails', async () => {
  assert.throws(() => releasesBefore('schedule', 'stops'), /No release is selected/)
  assert.throws(() => releases('misspelt'), /No release introduced/)
  assert.throws(() => pairTest(assert.fail, [], 'title', assert.fail), /No release is selected/)
  await assert.rejects(assertPreserved(/./, assert.fail, 'leases', []), /No release is selected/)
})
