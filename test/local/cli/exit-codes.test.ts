/** Triggers the exit codes in docs/api/cli.md and checks the matching outcome in the JSON log. */
import assert from 'node:assert/strict'
import { chmodSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import {
  alive,
  type CliFixture,
  cliFixture,
  isolatedTest,
  ONE_LINE,
  type Result,
  type Running,
} from '../../support/cli/fixture.js'

const cli = cliFixture()
let logs = 0

interface LoggedOutcome {
  readonly outcome: string
  readonly exitCode: number
  readonly commandExitCode: number | null
  readonly signal: string | null
  readonly reason: string | null
}

/** Returns arguments for `run` with a new log file, and a function that reads the logged outcome. */
function runArgs(args: readonly string[]): { args: string[]; logged: () => LoggedOutcome } {
  const log = join(cli.directory, `log-${logs++}`)
  const logged = () => {
    const last = readFileSync(log, 'utf8').trimEnd().split('\n').at(-1) ?? ''
    const { event, outcome, exitCode, commandExitCode, signal, reason } = JSON.parse(last)
    assert.equal(event, 'outcome')
    return { outcome, exitCode, commandExitCode, signal, reason }
  }
  return { args: ['run', '--json-log', log, ...args], logged }
}

function assertOutcome(
  result: Result | number | null,
  logged: LoggedOutcome,
  code: number,
  expected: Omit<LoggedOutcome, 'exitCode'>,
): void {
  const got = typeof result === 'object' && result ? result.code : result
  assert.equal(got, code, typeof result === 'object' ? result?.stderr : '')
  assert.deepEqual(logged, { ...expected, exitCode: code })
}

const NONE = { commandExitCode: null, signal: null, reason: null }

describe("B212: returns the command's exit code", () => {
  // The list includes holdfast's own codes: a command may use them, and the log distinguishes the two.
  for (const code of [0, 64, 75, 76, 127, 143, 255]) {
    test(`${code}`, async () => {
      const { args, logged } = runArgs(['code', '--', 'sh', '-c', `exit ${code}`])
      const result = await cli.run(args)
      assertOutcome(result, logged(), code, { ...NONE, outcome: 'completed', commandExitCode: code })
      assert.equal(result.stderr, '')
    })
  }
})

describe('B212: 128 + n when signal n ended the command', () => {
  for (const [signal, code] of [
    ['TERM', 143],
    ['KILL', 137],
    ['SEGV', 139],
  ] as const) {
    test(`${code}: ${signal}`, async () => {
      const { args, logged } = runArgs(['code', '--', 'sh', '-c', `kill -${signal} $$`])
      const result = await cli.run(args)
      assertOutcome(result, logged(), code, { ...NONE, outcome: 'completed', signal: `SIG${signal}` })
      assert.equal(result.stderr, '')
    })
  }
})

describe('B212: 126 and 127 if the command cannot start; the lease is released', () => {
  before(() => {
    writeFileSync(join(cli.directory, 'plain'), '#!/bin/sh\n')
    writeFileSync(join(cli.directory, 'no-interpreter'), '#!/no/such/interpreter\n', { mode: 0o755 })
  })
  for (const [command, code, message] of [
    ['no-such-command', 127, /command not found: no-such-command/],
    ['', 127, /command not found: ''/],
    ['./no/such', 127, /command not found:/],
    ['./plain/below-a-file', 127, /command not found:/],
    ['./no-interpreter', 127, /the interpreter of \.\/no-interpreter was not found: \//],
    ['./plain', 126, /\.\/plain is not executable/],
    ['/', 126, /is not executable/],
  ] as const) {
    test(`${code}: ${JSON.stringify(command)}`, async () => {
      const { args, logged } = runArgs(['none', '--', command])
      // An unreadable directory in the user's PATH would turn "not found" into "permission denied".
      const result = await cli.run(args, { env: { PATH: cli.directory } })
      assertOutcome(result, logged(), code, { ...NONE, outcome: 'not-started' })
      assert.match(result.stderr, ONE_LINE)
      assert.match(result.stderr, message)
      assert.equal((await cli.run(['show', 'none'])).code, 1, 'the key is free again')
    })
  }
})

test('0 for --help and --version', async () => {
  for (const args of [['--help'], ['--version'], ['run', '--help']]) assert.equal((await cli.run(args)).code, 0)
})

describe('64: bad usage', () => {
  const run = (...options: string[]) => ['run', ...options, 'k', '--', 'touch', 'ran']
  const cases: string[][] = [
    [],
    ['rnu', 'k', '--', 'true'],
    ['--ttl', '1s'],
    ['run', 'k', 'true'],
    run('--no-such-option'),
    run('--min-hold', 'forever'),
    run('-E=-1'),
    run('--label', ''),
    run('--store', 'sqlite:a.db', '--store', 'sqlite:b.db'),
    ['ls', 'a', 'b'],
    ['ls', '--ttl', '1s'],
    ['show'],
    ['revoke'],
  ]
  for (const args of cases) {
    test(JSON.stringify(args).slice(0, 60), async () => {
      const { code, stdout, stderr } = await cli.run(args)
      assert.deepEqual([code, stdout], [64, ''], stderr)
      if (args.length > 0) assert.match(stderr, ONE_LINE)
      assert.throws(() => readFileSync(join(cli.directory, 'ran')), { code: 'ENOENT' })
    })
  }
  test('is logged if the arguments could be parsed', async () => {
    const { args, logged } = runArgs(['--ttl', '10', 'k', '--', 'true'])
    assertOutcome(await cli.run(args), logged(), 64, { ...NONE, outcome: 'usage' })
  })
})

describe('69: the store is unavailable', () => {
  before(() => writeFileSync(join(cli.directory, 'file'), ''))
  for (const [title, path] of [
    ['the directory does not exist', 'no/such/l.db'],
    ['the path is a directory', cli.directory],
    ['a path component is a file', 'file/l.db'],
  ] as const) {
    test(title, async () => {
      const { args, logged } = runArgs(['--store', `sqlite:${path}`, 'k', '--', 'touch', 'ran'])
      const result = await cli.run(args)
      assertOutcome(result, logged(), 69, { ...NONE, outcome: 'unavailable' })
      assert.match(result.stderr, ONE_LINE)
    })
  }
  test('the file is not readable', async () => {
    const db = join(cli.directory, 'unreadable.db')
    await cli.run(['run', '--store', `sqlite:${db}`, 'k', '--', 'true'])
    chmodSync(db, 0o000)
    for (const args of [
      ['run', '--store', `sqlite:${db}`, 'k', '--', 'true'],
      ['ls', '--store', `sqlite:${db}`],
    ]) {
      const { code, stderr } = await cli.runUnprivileged(args)
      assert.equal(code, 69, stderr)
      assert.match(stderr, ONE_LINE)
    }
  })
  test('the store becomes unavailable during the wait and does not recover', async () => {
    const directory = join(cli.directory, 'going')
    mkdirSync(directory)
    const store = ['--store', `sqlite:${directory}/l.db`]
    const holder = cli.start(['run', ...store, 'k', '--', 'sh', '-c', 'echo up; exec sleep 300'])
    await holder.waitForOutput(/up/)
    const { args, logged } = runArgs(['--wait', '3s', ...store, 'k', '--', 'touch', 'ran'])
    const waiter = cli.start(args)
    await waiter.waitForOutput(/waiting/)
    renameSync(directory, `${directory}-away`)
    const result = await waiter.ended
    renameSync(`${directory}-away`, directory)
    assertOutcome(result, logged(), 69, { ...NONE, outcome: 'unavailable' })
    assert.match(result.stderr, /is unavailable .*; still trying/)
    holder.process.kill('SIGTERM')
    await holder.ended
  })
})

test('70: an internal error still logs the outcome, also behind a slow write', async () => {
  const preload = join(cli.directory, 'bomb.mjs')
  const code = `import fs from 'node:fs'
    import { syncBuiltinESMExports } from 'node:module'
    const { write } = fs
    const isSlow = (bytes) => String(bytes).includes('"event":"ended"')
    fs.write = (...args) => (isSlow(args[1]) ? setTimeout(write, 700, ...args) : write(...args))
    syncBuiltinESMExports()
    setInterval(() => { if (fs.existsSync('up')) throw Error('planted') }, 100)`
  writeFileSync(preload, code)
  const { args, logged } = runArgs(['--namespace', 'crashed', 'fault', '--', 'sh', '-c', 'touch up; exec sleep 300'])
  const result = await cli.run(args, { env: { NODE_OPTIONS: `--import=${preload}` } })
  assertOutcome(result, logged(), 70, { ...NONE, outcome: 'fault', signal: 'SIGKILL' })
  assert.match(result.stderr, ONE_LINE)
})

describe('75, or -E: the key is still held when the wait ends', () => {
  let holder: Running
  before(async () => {
    holder = cli.start(['run', '--ttl', '60s', 'taken', '--', 'sh', '-c', 'echo up; exec sleep 300'])
    await holder.waitForOutput(/up/)
  })
  after(async () => {
    holder.process.kill('SIGTERM')
    await holder.ended
  })
  for (const [options, code] of [
    [['-n'], 75],
    [['--no-wait', '--quiet'], 75],
    [['--wait', '0s'], 75],
    [['--wait', '300ms'], 75],
    [['-n', '-E', '0'], 0],
    [['-n', '--conflict-exit-code', '255'], 255],
    // -E accepts holdfast's own codes too.
    [['-n', '-E', '76'], 76],
  ] as const) {
    test(`${code}: ${options.join(' ')}`, async () => {
      const { args, logged } = runArgs([...options, 'taken', '--', 'touch', 'ran'])
      const result = await cli.run(args)
      assertOutcome(result, logged(), code, { ...NONE, outcome: 'held' })
      assert.match(result.stderr, /"taken" is held by /)
    })
  }
})

describe('--not-ready-exit-code, else -E unless it is 0, else 75: the store is not ready', {
  concurrency: true,
}, () => {
  let unlock: () => void
  before(async () => {
    await cli.run(['run', 'other', '--', 'true'])
    unlock = cli.lockFile()
  })
  after(() => unlock())
  for (const [options, code] of [
    [['-n'], 75],
    [['--wait', '300ms', '-E', '9'], 9],
    [['-n', '--quiet', '-E', '0'], 69],
    [['-n', '--quiet', '-E', '0', '--not-ready-exit-code', '0'], 0],
    [['-n', '--not-ready-exit-code', '0'], 0],
  ] as const) {
    test(`${code}: another process has the file locked: ${options.join(' ')}`, async () => {
      const { args, logged } = runArgs([...options, 'other', '--', 'touch', 'ran'])
      const result = await cli.run(args)
      assertOutcome(result, logged(), code, { ...NONE, outcome: 'not-ready' })
      assert.match(result.stderr, /is not ready to grant "other".*--not-ready-exit-code/)
    })
  }
})

describe('76: the lease was lost, whatever the exit code of the command', { concurrency: true }, () => {
  const command = ['--', 'sh', '-c', 'trap "exit 3" TERM; sleep 300 & echo pid $!; wait']
  const losses: [
    reason: string,
    commandEnd: Partial<LoggedOutcome>,
    lose: (cli: CliFixture, runner: Running) => unknown,
  ][] = [
    ['revoked', { commandExitCode: 3 }, (cli) => cli.run(['revoke', 'k'])],
    ['missing', { signal: 'SIGKILL' }, (cli) => cli.sql('DELETE FROM holdfast_leases')],
    [
      'taken',
      { signal: 'SIGKILL' },
      (cli) => cli.sql("UPDATE holdfast_leases SET owner = 'another', fence = fence + 1"),
    ],
    ['expired', { commandExitCode: 3 }, (cli, runner) => runner.ended.finally(cli.lockFile())],
  ]
  for (const [reason, end, lose] of losses) {
    isolatedTest(reason, async (cli) => {
      const { args, logged } = runArgs(['--ttl', '6s', '--grace', '2s', 'k', ...command])
      const runner = cli.start(args)
      const [, child] = await runner.waitForOutput(/pid (\d+)/)
      await lose(cli, runner)
      assertOutcome(await runner.ended, logged(), 76, { ...NONE, outcome: 'lost', reason, ...end })
      assert.equal(alive(Number(child)), false)
    })
  }
  isolatedTest('the command exited with 0 while holdfast was stopped', async (cli) => {
    const { args, logged } = runArgs(['--ttl', '4s', 'k', '--', 'sh', '-c', 'echo up; cat'])
    const runner = cli.start(args, { stdin: 'open' })
    await runner.waitForOutput(/up/)
    runner.process.kill('SIGSTOP')
    runner.process.stdin?.end()
    await delay(4_300)
    runner.process.kill('SIGCONT')
    assertOutcome(await runner.ended, logged(), 76, { ...NONE, outcome: 'lost', reason: 'expired', commandExitCode: 0 })
    assert.match(runner.stderr(), /the command exited with code 0; exit 76/)
  })
})

describe('78: the store is unsafe', () => {
  for (const [title, bytes] of [
    ['not a database', 'a letter to a friend\n'.repeat(500)],
    ['a corrupt database', `SQLite format 3\0${'x'.repeat(8_000)}`],
  ] as const) {
    test(title, async () => {
      const path = join(cli.directory, `${title.replaceAll(' ', '-')}.db`)
      writeFileSync(path, bytes)
      const { args, logged } = runArgs(['--store', `sqlite:${path}`, 'k', '--', 'touch', 'ran'])
      const result = await cli.run(args)
      assertOutcome(result, logged(), 78, { ...NONE, outcome: 'unsafe' })
      assert.match(result.stderr, ONE_LINE)
    })
  }
})

describe('128 + n when signal n ended the wait; the command never runs', () => {
  before(() => cli.run(['run', '--min-hold', '10m', 'wait', '--', 'true']))
  after(() => cli.run(['revoke', '--force', '--yes', 'wait']))
  for (const [signal, code] of [
    ['SIGHUP', 129],
    ['SIGINT', 130],
    ['SIGQUIT', 131],
    ['SIGTERM', 143],
  ] as const) {
    test(`${code}: ${signal}`, async () => {
      const { args, logged } = runArgs(['wait', '--', 'touch', 'ran'])
      const waiter = cli.start(args)
      await waiter.waitForOutput(/waiting/)
      waiter.process.kill(signal)
      const result = await waiter.ended
      assertOutcome(result, logged(), code, { ...NONE, outcome: 'interrupted', signal })
      assert.match(
        result.stderr,
        new RegExp(`${signal} interrupted the wait for "wait" after .+; the command was not started\n$`),
      )
    })
  }
})

describe('B031: 128 + n when signal n was sent to holdfast and ended the command; the key is free at once', () => {
  for (const [signal, code] of [
    ['SIGHUP', 129],
    ['SIGINT', 130],
    ['SIGQUIT', 131],
    ['SIGTERM', 143],
  ] as const) {
    test(`${code}: ${signal}`, async () => {
      const { args, logged } = runArgs(['--ttl', '60s', signal, '--', 'sh', '-c', 'echo up; exec sleep 300'])
      const runner = cli.start(args)
      await runner.waitForOutput(/up/)
      runner.process.kill(signal)
      const result = await runner.ended
      assertOutcome(result, logged(), code, { ...NONE, outcome: 'completed', signal })
      assert.equal((await cli.run(['show', signal])).code, 1)
    })
  }
})

test('rejected and interrupted commands never ran and left no leases', async () => {
  assert.throws(() => readFileSync(join(cli.directory, 'ran')), { code: 'ENOENT' })
  assert.equal((await cli.run(['ls', '--json', '--namespace', 'default'])).stdout, '[]\n')
})
