import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { EXIT } from '../../../src/cli/exit.js'
import { COMMANDS } from '../../../src/cli/parser/commands.js'
import { formatOverview } from '../../../src/cli/parser/help.js'
import { EXIT_CODES } from '../../../src/cli/specs/exit-codes.js'
import { CHILD_VARIABLES, INPUT_VARIABLES } from '../../../src/cli/specs/variables.js'

const file = (path: string): string => fileURLToPath(new URL(`../../../../${path}`, import.meta.url))

describe('docs/reference/cli.md', () => {
  const page = readFileSync(file('docs/reference/cli.md'), 'utf8')
  /** Returns the body rows of the table under a heading. */
  const rows = (heading: string): string[] => {
    const section = page.split(`\n## ${heading}\n`)[1]?.split('\n## ')[0] ?? ''
    return section
      .split('\n')
      .filter((line) => line.startsWith('| ') || /^\|[^-]/.test(line))
      .slice(1)
  }
  test('groups the commands as the help does', () => {
    const table = [...page.split('\n## ')[0].matchAll(/^\| (.+?) \| (\[.+) \|$/gm)]
    const documented = table.map(([, title, commands]) => [title, commands.match(/(?<=`)[a-z]+/g)])
    const groups = [...formatOverview().matchAll(/^(.+):\n((?: {2}.*\n)+)/gm)]
    const printed = groups.map(([, title, lines]) => [title, lines.match(/(?<=^ {2}holdfast )[a-z]+/gm)])
    assert.deepEqual(printed.slice(0, -1), [...documented, ['Other', ['simulate', 'completion', 'help']]])
    assert.match(formatOverview(), /^holdfast: .*\bjobs\b/)
  })
  test('lists the same exit codes as the help', () => {
    const expected = EXIT_CODES.map(
      ({ code, commands, meaning }) =>
        `| ${code} | ${meaning} | ${commands ? commands.map((each) => `\`${each}\``).join(', ') : 'all'} |`,
    )
    assert.deepEqual(rows('Exit codes'), expected)
  })
  test('lists the same environment variables as the manual page', () => {
    const row = (use: string) => (each: { name: string; meaning: string }) =>
      `| \`${each.name}\` | ${use} | ${each.meaning} |`
    assert.deepEqual(rows('Environment'), [...INPUT_VARIABLES.map(row('read')), ...CHILD_VARIABLES.map(row('set'))])
  })
  test('documents every command and option', () => {
    assert.ok(page.includes('--help'))
    for (const { name, options } of COMMANDS) {
      assert.ok(page.includes(`holdfast ${name}`), name)
      const own = { simulate: 'docs/internals/simulator.md', torture: 'docs/internals/torture.md' }[name]
      const text = own ? readFileSync(file(own), 'utf8') : page
      for (const option of options.filter((each) => each.name !== 'help'))
        assert.ok(text.includes(`--${option.name}`), `${name} --${option.name}`)
    }
  })
})

test('every exit code has a description', () => {
  const described = EXIT_CODES.flatMap(({ code }) => code.split(', '))
  assert.deepEqual(
    Object.values(EXIT).filter((code) => !described.includes(String(code))),
    [],
  )
})

test("a command's exit codes mention no option or command that is foreign to it", () => {
  for (const { name, options } of COMMANDS) {
    const own = [name, ...options.flatMap((each) => [`--${each.name}`, `-${each.short}`])]
    for (const { meaning } of EXIT_CODES.filter(({ commands }) => commands?.includes(name)))
      for (const word of meaning.match(/(?<=`)(?:--?\w[\w-]*|torture)/g) ?? [])
        assert.ok(own.includes(word), `${name}: ${word}`)
  }
})

test('every command has an exit code for success', () => {
  const succeeding = EXIT_CODES.filter(({ code }) => /^0$|own/.test(code)).flatMap(({ commands }) => commands)
  for (const { name } of COMMANDS) assert.ok(succeeding.includes(name), name)
})

test('the systemd unit, which counts 75 as a success, fails if the store is not ready', () => {
  assert.match(readFileSync(file('examples/systemd/invoices.service'), 'utf8'), /--not-ready-exit-code 69/)
})
