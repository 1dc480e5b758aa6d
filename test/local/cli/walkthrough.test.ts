/** Follows the README and Getting started without a server. `quick-starts.test.ts` follows the pages that need one. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { commandsOf, follow, NPX, section } from '../../support/repository/walkthrough.js'

const SQLITE = 'sqlite:leases.db'

test('the README works from top to bottom, with the URL that it offers to a reader without a server', (t) => {
  const text = section('README.md', '# holdfast', '## Comparison')
  assert.ok(text.includes(`\`${SQLITE}\``))
  return follow(t, text.replaceAll(/postgres:\/\/[^']+/g, SQLITE), SQLITE, [
    { command: 'node example.mjs', prints: /^sending invoices with fencing token \d+$/m },
    { command: 'node scheduler.mjs', schedules: 'invoices' },
    { command: `export HOLDFAST_STORE='${SQLITE}'` },
    { command: `${NPX} trigger --wait 1m invoices` },
    { command: `${NPX} jobs`, prints: /^invoices +ok .* succeeded, triggered /m },
    { command: `${NPX} run migrate --wait 5m -- echo "one at a time"`, prints: /^one at a time$/m },
    { command: `${NPX} cron backup '30 2 * * *' -- echo "backing up"`, schedules: 'backup' },
    { command: `${NPX} dashboard`, serves: /^(?=.*>invoices<)(?=.*>backup<)/s },
  ])
})

test('Getting started works from top to bottom', (t) =>
  follow(t, section('docs/getting-started.md', '# Getting started', '## Use several hosts'), SQLITE, [
    { command: 'node lock.mjs', prints: /^started with fencing token \d+$/m },
    { command: 'node job.mjs', schedules: 'report', prints: /^report for \d{4}-/m },
    { command: `export HOLDFAST_STORE=${SQLITE}` },
    { command: `${NPX} run migrate --wait 1m -- echo "one at a time"`, prints: /^one at a time$/m },
    { command: `${NPX} history report`, prints: /succeeded/ },
    { command: `${NPX} dashboard`, serves: />report</ },
  ]))

test('control: a command in the text is found, even without npx', () => {
  const text = 'Run `holdfast jobs`, not `cron`.\n\n```js\n`node a`\n```\n\n```sh\nnpm test\nls\n```\n'
  assert.deepEqual(commandsOf(text), ['holdfast jobs', 'ls'])
})
