/** Follows the README and the quick start on SQLite. `quick-starts.test.ts` follows the latter on servers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  commandsOf,
  follow,
  NPX,
  quickStartFor,
  quickStartSteps,
  section,
} from '../../support/repository/walkthrough.js'

const SQLITE = 'sqlite:leases.db'

test("the README's lock and job work with the URL that it offers to a reader without a server", (t) => {
  const text =
    section('README.md', '# holdfast', '## Why holdfast') + section('README.md', '## A scheduled job', '## Comparison')
  assert.ok(text.includes(`\`${SQLITE}\``))
  return follow(t, text.replaceAll(/postgres:\/\/[^']+/g, SQLITE), SQLITE, [
    { command: 'node example.mjs', prints: /^sending invoices with fencing token \d+$/m },
    { command: 'node scheduler.mjs', schedules: 'invoices' },
    { command: `export HOLDFAST_STORE='${SQLITE}'` },
    { command: `${NPX} trigger --wait 1m invoices` },
    { command: `${NPX} dashboard`, serves: /^(?=.*>invoices<)(?=.*succeeded)/s },
  ])
})

test('the quick start works from top to bottom on SQLite', (t) =>
  follow(t, quickStartFor('SQLite'), SQLITE, [
    { command: `export HOLDFAST_STORE='${SQLITE}'` },
    { command: 'node check.mjs', prints: /^ready$/m },
    ...quickStartSteps(),
  ]))

test('control: a command in the text is found, even without npx', () => {
  const text = 'Run `holdfast jobs`, not `cron`.\n\n```js\n`node a`\n```\n\n```sh\nnpm test\nls\n```\n'
  assert.deepEqual(commandsOf(text), ['holdfast jobs', 'ls'])
})
