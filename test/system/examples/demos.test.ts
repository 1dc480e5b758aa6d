import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'

const DEMO = fileURLToPath(new URL('../../../examples/demo.js', import.meta.url))
const FENCING = fileURLToPath(new URL('../../../examples/demo-fencing.js', import.meta.url))

test('the demo shows a take-over after kill -9, and a late write refused', () => {
  const { status, stdout, stderr } = spawnSync(process.execPath, [DEMO], { encoding: 'utf8', timeout: 60_000 })
  assert.equal(stderr, '')
  assert.equal(status, 0, stdout)
  assert.match(stdout, /bob took over \d+ ms later, with a larger fence: true/)
  assert.match(stdout, /carol +tries to write all the same: refused by the resource: fence \d+ is stale/)
  assert.match(stdout, /Written: bob, dave\. Nobody twice, nobody too late\.\n$/)
})

test('the demo of fences shows an update lost without a guard, and none with it', () => {
  const { status, stdout, stderr } = spawnSync(process.execPath, [FENCING], { encoding: 'utf8', timeout: 60_000 })
  assert.deepEqual([status, stderr], [0, ''], stdout)
  assert.match(stdout, /alice +writes a balance of 101\n\nThe balance is 101\./)
  assert.match(stdout, /alice +tries to write, and is refused: fence \d+ is stale.*\n\nThe balance is 110\./)
})
