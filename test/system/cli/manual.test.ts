/** The manual page matches the command specifications. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { COMMANDS } from '../../../src/cli/parser/commands.js'
import { renderManualPage } from '../../../src/cli/parser/man.js'
import { EXIT_CODES } from '../../../src/cli/specs/exit-codes.js'
import { CHILD_VARIABLES, FILES, INPUT_VARIABLES } from '../../../src/cli/specs/variables.js'
import { needsCommands } from '../../support/cli/tmux.js'

const file = (path: string): string => fileURLToPath(new URL(`../../../../${path}`, import.meta.url))
const PAGE = file('dist/bundle/cli/holdfast.1')
const source = readFileSync(PAGE, 'utf8')
const flat = (text: string): string => text.replaceAll('`', '').replaceAll('…', '...').replace(/\s+/g, ' ').trim()

const groff = (text: string) => spawnSync('groff', ['-man', '-Tutf8', '-ww', '-P-c'], { input: text, encoding: 'utf8' })
/** Renders the page as plain text with whitespace collapsed. */
const read = (text: string): string => {
  const { stdout } = spawnSync('groff', ['-man', '-Tascii', '-P-cbou', '-rLL=2000n'], { input: text, encoding: 'utf8' })
  return flat(stdout)
}

describe('the manual page', () => {
  test('is up to date', () => {
    const { version } = JSON.parse(readFileSync(file('package.json'), 'utf8')) as { version: string }
    assert.equal(source, renderManualPage(version))
  })

  test('has no groff warnings', needsCommands('groff'), () => {
    assert.equal(groff(source).stderr, '')
    assert.notEqual(groff(`${source}.no-such-request\n\\fB\\(zz\n`).stderr, '', 'control: it would')
  })

  test('has no mandoc warnings except the missing date', needsCommands('mandoc'), () => {
    const lint = (text: string) => {
      const { stdout } = spawnSync('mandoc', ['-Tlint'], { input: text, encoding: 'utf8' })
      return stdout.split('\n').filter((line) => line !== '' && !line.includes('missing date'))
    }
    assert.deepEqual(lint(source), [])
    assert.notDeepEqual(lint(`${source}.XX\n`), [], 'control')
  })

  test('contains all help text, exit codes, variables and files', needsCommands('groff'), () => {
    const text = read(source)
    const expected = [
      ...COMMANDS.flatMap((spec) => [spec.usage, spec.summary, ...spec.notes, ...spec.examples.flat()]),
      ...COMMANDS.flatMap(({ options }) => options.map(({ help }) => help)),
      ...COMMANDS.flatMap(({ options }) =>
        options.map(({ name, short, value }) => `${short ? `-${short}, ` : ''}--${name}${value ? ` ${value}` : ''}`),
      ),
      ...EXIT_CODES.flatMap(({ code, meaning }) => [code, meaning]),
      ...[...INPUT_VARIABLES, ...CHILD_VARIABLES, ...FILES].flatMap(({ name, meaning }) => [name, meaning]),
    ]
    assert.deepEqual(
      expected.filter((each) => !text.includes(flat(each))),
      [],
    )
    for (const title of ['NAME', 'SYNOPSIS', 'EXIT STATUS', 'ENVIRONMENT', 'FILES', 'EXAMPLES'])
      assert.ok(source.includes(`.SH ${title}\n`), title)
  })

  test('escapes hyphens and contains no accidental roff requests', () => {
    const text = source.split('\n').filter((line) => !/^\.(?:TH|SH|SS|TP|PP|br|nh)\b/.test(line))
    assert.deepEqual(
      text.filter((line) => /^[.']/.test(line) || /(?<!\\)-/.test(line)),
      [],
    )
  })
})
