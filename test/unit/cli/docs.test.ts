import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { EXIT } from '../../../src/cli/exit.js'
import { COMMANDS } from '../../../src/cli/parser/commands.js'
import { EXIT_CODES } from '../../../src/cli/specs/exit-codes.js'
import { CHILD_VARIABLES, INPUT_VARIABLES } from '../../../src/cli/specs/variables.js'

const file = (path: string): string => fileURLToPath(new URL(`../../../../${path}`, import.meta.url))

describe('docs/reference/cli.md', () => {
  const page = readFileSync(file('docs/reference/cli.md'), 'utf8')
  /** Rows of the table under a heading, without the heads. */
  const rows = (heading: string): string[] => {
    const section = page.split(`\n## ${heading}\n`)[1]?.split('\n## ')[0] ?? ''
    return section
      .split('\n')
      .filter((line) => line.startsWith('| ') || /^\|[^-]/.test(line))
      .slice(1)
  }
  test('has the exit codes of the table', () => {
    const expected = EXIT_CODES.map(
      ({ code, commands, meaning }) =>
        `| ${code} | ${commands ? commands.map((each) => `\`${each}\``).join(', ') : 'all'} | ${meaning} |`,
    )
    assert.deepEqual(rows('Exit codes'), expected)
  })
  test('has the environment of the table', () => {
    const row = (who: string) => (each: { name: string; meaning: string }) =>
      `| \`${each.name}\` | ${who} | ${each.meaning} |`
    assert.deepEqual(rows('Environment'), [
      ...INPUT_VARIABLES.map(row('read')),
      ...CHILD_VARIABLES.map(row('given to the command')),
    ])
  })
  test('names every command and option', () => {
    for (const { name, options } of COMMANDS) {
      assert.ok(page.includes(`holdfast ${name}`), name)
      for (const option of options) assert.ok(page.includes(`--${option.name}`), `${name} --${option.name}`)
    }
  })
})

test('every exit code has its meaning', () => {
  const told = EXIT_CODES.flatMap(({ code }) => code.split(', '))
  assert.deepEqual(
    Object.values(EXIT).filter((code) => !told.includes(String(code))),
    [],
  )
})

test('every recipe that treats a held key as success sets --not-ready-exit-code', () => {
  const read = (path: string) => readFileSync(file(path), 'utf8')
  const lines = ['README.md', 'docs/reference/cli.md', 'examples/crontab'].flatMap((path) => read(path).split('\n'))
  const recipes = lines.filter((line) => /holdfast run .*(-E|--conflict-exit-code) 0 .*-- /.test(line))
  assert.ok(recipes.length > 0)
  for (const recipe of [
    ...recipes,
    read('examples/kubernetes-cronjob.yaml'),
    read('examples/systemd/invoices.service'),
  ])
    assert.match(recipe, /--not-ready-exit-code[ =]69/)
})
