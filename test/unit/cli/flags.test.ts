import assert from 'node:assert/strict'
import test from 'node:test'
import { CLI_STYLE } from '../../../src/cli/output/cli-style.js'
import { parse } from '../../../src/cli/parser/args.js'
import { COMMANDS } from '../../../src/cli/parser/commands.js'
import { readFlags } from '../../../src/cli/parser/flags.js'
import { CRON, CRON_FLAGS } from '../../../src/cli/specs/jobs.js'
import { SLOT_FLAGS } from '../../../src/cli/specs/run.js'
import { OPTION_NAMES } from '../../support/core/option-names.js'

test('only the given flags are returned, under the names of their options', () => {
  const parsed = parse(CRON, ['--catch-up', '2m', '--time-zone', 'UTC', 'k', '@daily', '--', 'true'])
  assert.deepEqual(readFlags(parsed, CRON_FLAGS), { timeZone: 'UTC', catchUpMs: 120_000 })
})

test('the flags of jobs are options of the library, whose messages name them', () => {
  for (const [flags, options] of [
    [SLOT_FLAGS, OPTION_NAMES.once],
    [CRON_FLAGS, OPTION_NAMES.schedule],
  ])
    for (const [option, { name }] of Object.entries(flags)) {
      // `--no-retry` stands for `retry: false`.
      assert.ok(options.includes(option === 'noRetry' ? 'retry' : option), option)
      assert.equal(CLI_STYLE.optionName(option), `--${name}`)
    }
})

test('a flag needs only flags that its command has', () => {
  const missing = COMMANDS.flatMap(({ options }) =>
    options.flatMap(({ needs = [] }) => needs).filter((needed) => !options.some(({ name }) => name === needed)),
  )
  assert.deepEqual(missing, [])
})
