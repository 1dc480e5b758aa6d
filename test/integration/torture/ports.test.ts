import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { test } from 'node:test'
import { freePort } from '../../../lab/torture/servers/ports.js'

const MODULE = new URL('../../../lab/torture/servers/ports.js', import.meta.url)
/** Two independent random choices of this many ports would have about 12 in common. */
const COUNT = 500

test('two processes never get the same port, even before a server listens on it', async () => {
  const ours: number[] = []
  while (ours.length < COUNT) ours.push(await freePort())
  const script = `import { freePort } from ${JSON.stringify(MODULE)}
    for (let i = 0; i < ${COUNT}; i++) console.log(String(await freePort()))`
  const theirs = execFileSync(process.execPath, ['--input-type=module', '-e', script], { encoding: 'utf8' })
  assert.equal(new Set([...ours, ...theirs.trim().split('\n').map(Number)]).size, 2 * COUNT)
})
