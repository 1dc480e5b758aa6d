/** Follows the README on SQLite. `quick-starts.test.ts` follows it on servers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { commandsOf, followReadme, section } from '../../support/repository/walkthrough.js'

const SQLITE = 'sqlite:leases.db'

test("the README's lock and job work with the URL that it offers to a reader without a server", (t) => {
  assert.ok(section('README.md', '# holdfast', '## Why holdfast').includes(`\`${SQLITE}\``))
  return followReadme(t, SQLITE)
})

test('control: a command in the text is found, even without npx', () => {
  const text = 'Run `holdfast jobs`, not `cron`.\n\n```js\n`node a`\n```\n\n```sh\nnpm test\nls\n```\n'
  assert.deepEqual(commandsOf(text), ['holdfast jobs', 'ls'])
})
