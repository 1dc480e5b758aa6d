/** Pastes suggested command lines into a real shell, and checks that holdfast would receive the same names. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, test } from 'node:test'
import { acquireAdvice } from '../../../src/cli/output/holdings.js'
import { printable } from '../../../src/cli/output/output.js'
import { getOption, parse } from '../../../src/cli/parser/args.js'
import { findCommand } from '../../../src/cli/parser/commands.js'
import {
  forceRevokeAdvice,
  ignoredNamespace,
  resolveTarget,
  revokeAdvice,
  suggestCommand,
} from '../../../src/cli/stores/target.js'
import { shellLine } from '../../../src/display/shell.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'

const home = mkdtempSync(join(tmpdir(), 'holdfast-shell-'))
const [directory, script] = [join(home, 'empty'), join(home, 'script')]
mkdirSync(directory)
after(() => rmSync(home, { recursive: true, force: true }))

const PLAIN = [..."\\\\\\'''\"$`!#&;|<>(){}[]*?~=-@: anx0é😀", '--', '\\n', '\\x41', ';touch INJECTED;#']
const CONTROLS = [...'\t\n\r\x01\x1b\x7f\x85\x9b\u061c\u2028\u202e']
const KNOWN = ["a\\';touch INJECTED;#\t", 'C:\\new\tx', 'c1\x9b31m', 'me@host', '=ls', 'https://host:3000/@me']

function words(seed: number, count: number, pieces: readonly string[]): string[] {
  const random = new SeededRandom(seed)
  const below = (limit: number) => Math.floor(random.next() * limit)
  const word = () => Array.from({ length: 1 + below(6) }, () => pieces[below(pieces.length)]).join('')
  return Array.from({ length: count }, word)
}
const NAMES = [...KNOWN, ...words(35, 300, [...PLAIN, ...CONTROLS])]

/** Runs the lines as they would be displayed, and returns the arguments that each passes to `holdfast`. */
function paste(lines: readonly string[], shell = 'bash', locale = 'C.UTF-8'): string[][] {
  const stub = `holdfast() { printf '%s\\0' "$@" END; }`
  const input = [shell === 'fish' ? `function holdfast; printf '%s\\0' $argv END; end` : stub, ...lines.map(printable)]
  const env = { PATH: process.env.PATH, HOME: home, LC_ALL: locale }
  writeFileSync(script, `${input.join('\n')}\n`)
  const { stdout, stderr } = spawnSync(shell, [script], { cwd: directory, env, encoding: 'utf8' })
  assert.deepEqual([readdirSync(directory), stderr], [[], ''])
  const calls = stdout.split('END\0').slice(0, -1)
  return calls.map((call) => call.split('\0').slice(0, -1))
}

const commandIn = (advice: string) => advice.slice(advice.indexOf('holdfast '))
const isMissing = (shell: string) =>
  spawnSync('sh', ['-c', `command -v ${shell}`]).status !== 0 && `${shell} is not installed`

describe('suggested commands', { skip: isMissing('bash') }, () => {
  for (const locale of ['C.UTF-8', 'C'])
    test(`name the same key, namespace and store in the ${locale} locale`, () => {
      const cases = NAMES.flatMap((key, index) => {
        const namespace = NAMES.at(-index) ?? ''
        const store = `sqlite:/tmp/${words(index, 1, PLAIN).join('').replaceAll('?', '')}.db`
        const target = resolveTarget(parse(findCommand('ls'), [`--namespace=${namespace}`, '--store', store]))
        const advice = [revokeAdvice(target, key), forceRevokeAdvice(target, key), acquireAdvice(key, target)]
        const lines = [...advice.map(commandIn), suggestCommand(target, 'show', key)]
        return lines.map((line) => ({ line, names: [key, namespace, store] }))
      })
      const lines = cases.map(({ line }) => line)
      const received = paste(lines, 'bash', locale).map(([command = '', ...args]) => {
        const parsed = parse(findCommand(command), args)
        return [...parsed.positionals, getOption(parsed, 'namespace'), getOption(parsed, 'store')]
      })
      assert.deepEqual(
        received,
        cases.map(({ names }) => names),
      )
    })

  test('the correction for a missing -- keeps every word', () => {
    const names = NAMES.filter((name) => !name.startsWith('-'))
    const lines = names.map((name) => {
      try {
        parse(findCommand('run'), [name, 'ssh', name])
      } catch (error) {
        return commandIn((error as Error).message)
      }
      return assert.fail(name)
    })
    assert.deepEqual(
      paste(lines),
      names.map((name) => ['run', name, '--', 'ssh', name]),
    )
  })

  test('the option in a namespace warning names that namespace', (t) => {
    t.after(() => delete process.env.HOLDFAST_PARENT_NAMESPACE)
    const lines: string[] = []
    for (const name of NAMES) {
      process.env.HOLDFAST_PARENT_NAMESPACE = name
      lines.push(`holdfast ${/so far, or (.*) for separate/s.exec(ignoredNamespace({}).message)?.[1]}`)
    }
    assert.deepEqual(
      paste(lines),
      NAMES.map((name) => [`--namespace=${name}`]),
    )
  })
})

for (const [shell, names] of [
  ['zsh', NAMES],
  ['dash', words(1, 300, PLAIN)],
  ['fish', words(2, 300, PLAIN)],
] as const)
  test(`${shell} reads quoted words unchanged`, { skip: isMissing(shell) }, () => {
    const lines = names.map((name) => shellLine(['holdfast', name]))
    assert.deepEqual(paste(lines, shell).flat(), names)
  })

test("a shell without $'…' runs no part of a word", { skip: isMissing('dash') }, () => {
  const lines = NAMES.map((name) => shellLine(['holdfast', name]))
  assert.deepEqual(
    paste(lines, 'dash').map((args) => args.length),
    NAMES.map(() => 1),
  )
})
