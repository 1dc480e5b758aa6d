import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { cliReference } from '../../../scripts/api-docs/cli.js'
import { EXIT } from '../../../src/cli/exit.js'
import { COMMAND_GROUPS, COMMANDS } from '../../../src/cli/parser/commands.js'
import { formatOverview } from '../../../src/cli/parser/help.js'
import { EXIT_CODES } from '../../../src/cli/specs/exit-codes.js'

const file = (path: string): string => fileURLToPath(new URL(`../../../../${path}`, import.meta.url))

describe('docs/reference/cli.md', () => {
  const page = readFileSync(file('docs/reference/cli.md'), 'utf8')
  test('the help lists the commands in their groups', () => {
    const groups = [...formatOverview().matchAll(/^(.+):\n((?: {2}.*\n)+)/gm)]
    const printed = groups.map(([, title, lines]) => [title, lines.match(/(?<=^ {2}holdfast )[a-z]+/gm)])
    const expected = Object.entries(COMMAND_GROUPS).map(([title, specs]) => [title, specs.map(({ name }) => name)])
    assert.deepEqual(printed.slice(0, -1), [...expected, ['Other', ['simulate', 'completion', 'help']]])
    assert.match(formatOverview(), /^holdfast: .*\bjobs\b/)
  })
  test('has a section for each command of those groups', () => {
    const headings = page.match(/^## .*/gm).join()
    for (const { name } of Object.values(COMMAND_GROUPS).flat()) assert.ok(headings.includes(`holdfast ${name}`), name)
  })
})

describe('the generated reference', () => {
  const sections = cliReference().join('\n\n').split(/^## /m)
  const section = (title: string) => sections.find((each) => each.startsWith(`${title}\n`))
  test('names every option under its command, and describes a shared one only once', () => {
    for (const { name, options } of COMMANDS)
      for (const option of options)
        assert.match(section(`\`holdfast ${name}\``), new RegExp(`\`--${option.name}[ \`]`), `${name} --${option.name}`)
    for (const flag of ['--grace', '--namespace'])
      assert.equal(sections.filter((each) => each.includes(`\n| \`${flag} `)).length, 1, flag)
    assert.match(section('`holdfast elect`'), /^As for \[`run`\]\(#holdfast-run\): .*`--grace`/m)
  })
  test('keeps the plain text of the help from being read as Markdown or HTML', () => {
    assert.ok(section('`holdfast run`').includes('FILE (\\*.prom) for node\\_exporter'))
    assert.doesNotMatch(sections.join().replace(/```.*?```|`[^`]+`/gs, ''), /(?<!\\)[<*$]/)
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
