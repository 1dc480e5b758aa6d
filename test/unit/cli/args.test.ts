import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { CliError } from '../../../src/cli/exit.js'
import { printable } from '../../../src/cli/output/output.js'
import { parse } from '../../../src/cli/parser/args.js'
import { COMMANDS, type CommandSpec } from '../../../src/cli/parser/commands.js'
import { formatHelp, formatOverview } from '../../../src/cli/parser/help.js'
import { shellWord } from '../../../src/display/shell.js'
import { cliFixture } from '../../support/cli/fixture.js'

const spec = (name: string): CommandSpec => {
  const found = COMMANDS.find((each) => each.name === name)
  assert.ok(found)
  return found
}
const assertUsageError = (command: string, argv: string[], message: RegExp) =>
  assert.throws(
    () => parse(spec(command), argv),
    (error) => {
      assert.ok(error instanceof CliError)
      assert.equal(error.exitCode, 64)
      assert.match(error.message, message)
      return true
    },
  )

test('B214: arguments after -- reach the command unchanged', () => {
  const command = ['cmd', '-v', '--help', '--ttl', '5', '--', '-n', '']
  const parsed = parse(spec('run'), ['--ttl', '5s', 'key', '--', ...command])
  assert.deepEqual(parsed.command, command)
  assert.deepEqual(parsed.positionals, ['key'])
  assert.deepEqual([...parsed.options], [['ttl', ['5s']]])
})

test('a key that begins with a dash comes after --', () => {
  for (const name of ['show', 'revoke', 'ls']) {
    for (const key of ['-k', '--json', '--', '-', 'k']) {
      assert.deepEqual(parse(spec(name), ['--json', '--', key]).positionals, [key])
      assert.deepEqual([...parse(spec(name), ['--json', '--', key]).options.keys()], ['json'])
    }
  }
  for (const [argv, positionals, command] of [
    [['-n', '--', '-k', '--', 'cmd', '-x'], ['-k'], ['cmd', '-x']],
    [['--', '-k', 'cmd', '-x', '--', 'y'], ['-k'], ['cmd', '-x', '--', 'y']],
    [['--', '--ttl', '--', '--help'], ['--ttl'], ['--help']],
    [['--', '--', '--', 'cmd'], ['--'], ['cmd']],
    [['--', 'k', '--', 'cmd', '--'], ['k'], ['cmd', '--']],
    [['k', '--', '-k', '--', 'cmd'], ['k'], ['-k', '--', 'cmd']],
  ] as const) {
    const parsed = parse(spec('run'), argv)
    assert.deepEqual([parsed.positionals, parsed.command], [positionals, command], argv.join(' '))
  }
})

test('accepts long, short and inline options before and after the key', () => {
  const parsed = parse(spec('run'), ['-n', 'key', '--ttl=5s', '-E9', '--store', 'a:', '--store=b:', '--', 'x'])
  assert.deepEqual(Object.fromEntries(parsed.options), {
    'no-wait': [''],
    ttl: ['5s'],
    'conflict-exit-code': ['9'],
    store: ['a:', 'b:'],
  })
})

describe('usage errors', () => {
  const cases: [string, string[], RegExp][] = [
    ['run', ['k', 'sleep', '5'], /^missing -- before the command; use: holdfast run k -- sleep 5$/],
    [
      'run',
      ['--ttl', '5s', 'k', '-n', 'sh', '-c', 'echo $X', '--verbose'],
      /: holdfast run --ttl 5s k -n -- sh -c 'echo \$X' --verbose$/,
    ],
    ['run', ['--store', 'redis://:secret@h', 'k', 'x'], /--store YOUR_STORE_URL k -- x$/],
    ['run', ['k'], /needs -- and a command/],
    ['run', ['k', '--'], /needs -- and a command/],
    ['run', ['--', 'x'], /needs a key/],
    ['run', ['k', 'l', '--', 'x'], /unexpected argument l/],
    ['run', ['--tll', '5s', 'k', '--', 'x'], /unknown option "--tll".*; did you mean --ttl\?/],
    ['ls', ['--all'], /"--all" for ls; see holdfast ls --help/],
    ['acquire', ['--timezone=UTC', 'k'], /"--timezone" for acquire; see holdfast acquire --help/],
    ['run', ['--timezone=UTC', 'k', '--', 'x'], /did you mean --time-zone/],
    ['cron', ['* * * * *', '--', 'x'], /cron needs a key/],
    ['cron', ['@daily', '--', 'x'], /cron needs a key/],
    ['cron', ['--retry', 'k', '@daily', '--', 'x'], /use --retries N/],
    ['cron', ['k', '--', 'x'], /cron needs a cron expression/],
    ['run', ['--nowait', 'k', '--', 'x'], /did you mean --no-wait\?/],
    ['run', ['--frobnicate', 'k', '--', 'x'], /unknown option "--frobnicate".*; see holdfast run --help/],
    ['run', ['-z', 'k', '--', 'x'], /unknown option "-z"/],
    ['run', ['k', '--ttl', '--', 'x'], /--ttl needs a value/],
    ['run', ['--ttl', '--quiet', 'k', '--', 'x'], /--ttl needs a value/],
    ['run', ['--quiet=yes', 'k', '--', 'x'], /--quiet takes no value/],
    ['run', ['--ttl', '1s', '--ttl', '2s', 'k', '--', 'x'], /--ttl was given twice/],
    ['show', [], /needs a key/],
    ['show', ['a', 'b'], /unexpected argument b/],
    ['ls', ['a', '--', 'x'], /unexpected argument x \(ls does not run a command\)/],
    ['show', ['--', '-a', '-b'], /unexpected argument -b/],
    ['show', ['-k'], /unknown option "-k".*; .*a key that begins with a dash comes after --/],
    ['run', ['-E', 'k', '--', 'true'], /needs a key \(-E took k as its value\)/],
    ['run', ['-E', 'k', '--quiet', '--', 'true'], /needs a key \(-E took k as its value\)/],
    ['show', ['--store', 'redis://:secret@h'], /needs a key \(--store took 'redis:\/\/\*\*\*@h' as its value\)/],
    ['run', ['-E=k', '--', 'true'], /needs a key; usage: /],
    ['run', ['--', 'make', 'deploy'], /needs a key/],
    ['run', ['--', 'npm', 'run', 'test', '--', '--watch'], /needs a key/],
    ['run', ['--', '-k'], /needs -- and a command/],
    ['run', ['--', '-k', '--'], /needs -- and a command/],
    ['ls', ['--ttl', '5s'], /unknown option "--ttl" for ls/],
  ]
  for (const [command, argv, message] of cases)
    test(`${command} ${argv.join(' ')}`, () => assertUsageError(command, argv, message))
})

describe('help', () => {
  for (const each of COMMANDS) {
    test(`${each.name} lists every option, and its examples parse`, () => {
      const text = formatHelp(each)
      for (const { name, short, value } of each.options) {
        assert.ok(text.includes(`--${name}${value ? ` ${value}` : ''}`), name)
        if (short) assert.ok(text.includes(`-${short}, --${name}`), name)
      }
      assert.ok(each.examples.length >= 2)
      for (const [line] of each.examples) {
        assert.ok(text.includes(line))
        const [program, command, ...rest] = line.match(/'[^']*'|\S+/g) ?? []
        assert.deepEqual([program, command], ['holdfast', each.name])
        parse(each, rest)
      }
      assert.ok(formatOverview().includes(each.summary))
    })
  }
  test('fits a terminal of 100 columns', () => {
    const wide = COMMANDS.flatMap((each) => formatHelp(each).split('\n')).filter((line) => line.length > 101)
    assert.deepEqual(wide, [])
  })
})

describe('the built command', () => {
  const cli = cliFixture()
  for (const { name } of COMMANDS) {
    test(`${name} --help goes to stdout`, async () => {
      const { code, stdout, stderr } = await cli.run([name, '--help'])
      assert.equal(code, 0)
      assert.equal(stderr, '')
      assert.equal(stdout, formatHelp(spec(name)))
    })
  }
  test('--version, --help, help <command>, and no arguments', async () => {
    assert.match((await cli.run(['--version'])).stdout, /^\d+\.\d+\.\d+\S*\n$/)
    assert.equal((await cli.run(['--help'])).stdout, formatOverview())
    assert.equal((await cli.run(['help', 'ls'])).stdout, formatHelp(spec('ls')))
    const nothing = await cli.run([])
    assert.deepEqual([nothing.code, nothing.stdout, nothing.stderr], [64, '', formatOverview()])
  })
  test('a mistyped command exits with 64 and suggests the closest match', async () => {
    const { code, stderr } = await cli.run(['rnu', 'k', '--', 'x'])
    assert.equal(code, 64)
    assert.equal(stderr, 'holdfast: unknown command "rnu"; did you mean run?\n')
  })
})

test('escapes terminal control characters', () => {
  assert.equal(printable('a\x1b[2Jb\nc\u009b1m\u202ed\u2028e😀é'), 'a\\x1b[2Jb\\nc\\x9b1m\\u202ed\\u2028e😀é')
  assert.equal(shellWord("it's\x1b"), "$'it\\x27s\\x1b'")
})
