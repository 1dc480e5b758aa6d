import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'

const DEMO = fileURLToPath(new URL('../../../examples/demo.js', import.meta.url))
const FENCING = fileURLToPath(new URL('../../../examples/demo-fencing.js', import.meta.url))

test('the demo shows a takeover after kill -9 and a rejected stale write', () => {
  const { status, stdout, stderr } = spawnSync(process.execPath, [DEMO], { encoding: 'utf8', timeout: 60_000 })
  assert.equal(stderr, '')
  assert.equal(status, 0, stdout)
  assert.match(stdout, /bob took over \d+ ms later, with a larger fence: true/)
  assert.match(stdout, /carol +tries to write anyway and is rejected: .*stale/)
  assert.match(stdout, /Written: bob, dave\. No duplicate or stale writes\.\n$/)
})

test('the fencing demo loses an update without a guard and none with it', () => {
  const { status, stdout, stderr } = spawnSync(process.execPath, [FENCING], { encoding: 'utf8', timeout: 60_000 })
  assert.deepEqual([status, stderr], [0, ''], stdout)
  assert.match(stdout, /alice +writes a balance of 101\n\nThe balance is 101\./)
  assert.match(stdout, /alice +tries to write and is rejected: .*stale.*\n\nThe balance is 110\./)
})
