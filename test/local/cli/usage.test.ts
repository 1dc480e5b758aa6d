/** Tests store selection and argument validation. */
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { cliFixture, ONE_LINE } from '../../support/cli/fixture.js'

const cli = cliFixture()

describe('store selection', () => {
  test('an invalid URL gives exit code 64 and a one-line error without the password', async () => {
    for (const [store, message] of [
      ['mysql://h/db?password=secret', /user and password before the host/],
      ['mysql://user:secret@h', /missing database/],
      ['redsi://user:secret@h', /valid schemes: sqlite, redis,/],
      ['redis://user:sec/ret@h', /invalid store URL redis:\/\/\*\*\*@h:/],
    ] as const) {
      for (const { code, stderr } of [
        await cli.run(['run', '--store', store, 'k', '--', 'true']),
        await cli.run(['ls'], { env: { HOLDFAST_STORE: store } }),
      ]) {
        assert.equal(code, 64)
        assert.match(stderr, ONE_LINE)
        assert.match(stderr, message)
        assert.doesNotMatch(stderr, /secret|sec\/ret/)
      }
      const suggestion = await cli.run(['run', '--store', store, 'k', 'true'])
      assert.equal(suggestion.code, 64)
      assert.doesNotMatch(suggestion.stderr, /secret|sec\/ret/)
    }
  })

  test('an empty HOLDFAST_STORE is rejected', async () => {
    for (const [text, word] of [
      ['', 'empty'],
      ['\t\n', 'blank'],
    ] as const) {
      for (const args of [['run', 'k', '--', 'true'], ['ls']]) {
        const { code, stderr } = await cli.run(args, { env: { HOLDFAST_STORE: text } })
        assert.equal(code, 64)
        assert.match(stderr, ONE_LINE)
        assert.match(stderr, new RegExp(`HOLDFAST_STORE is set but ${word}; set it .* or unset it`))
      }
      const given = ['ls', '--json', '--store', `sqlite:${cli.directory}/given.db`]
      assert.equal((await cli.run(given, { env: { HOLDFAST_STORE: text } })).code, 0, '--store takes precedence')
    }
  })

  test('the error for refuse: identifies its source', async () => {
    const given = await cli.run(['ls', '--store', 'refuse:'], { env: { HOLDFAST_STORE: 'sqlite:x.db' } })
    assert.equal(given.code, 64)
    assert.match(given.stderr, /^holdfast: --store refuse: is not a store/)
    const inherited = await cli.run(['ls'], { env: { HOLDFAST_STORE: 'refuse:' } })
    assert.equal(inherited.code, 64)
    assert.match(inherited.stderr, /HOLDFAST_STORE is refuse:/)
  })

  test('--store takes precedence over HOLDFAST_STORE', async () => {
    const [a, b] = ['a.db', 'b.db'].map((name) => join(cli.directory, name))
    await cli.run(['run', '--store', `sqlite:${a}`, 'k', '--', 'true'], { env: { HOLDFAST_STORE: `sqlite:${b}` } })
    assert.deepEqual([existsSync(a ?? ''), existsSync(b ?? '')], [true, false])
    await cli.run(['run', 'k', '--', 'true'], { env: { HOLDFAST_STORE: ` sqlite:${b} ` } })
    assert.equal(existsSync(b ?? ''), true)
  })
})

describe('run validates its options before starting the command', () => {
  const cases: [string[], RegExp][] = [
    [['--ttl', '10'], /--ttl must be a duration with a unit.*write 10s/],
    [['--ttl', '0s'], /--ttl must be at least 133ms .*but got 0s/],
    [['--ttl', '10ms'], /--ttl must be at least 133ms .*but got 10ms/],
    [
      ['--ttl', '2s', '--grace', '1s'],
      /--grace must be at most \d+ms with --ttl 2s, but got 1s: .*--ttl of at least 2s810ms/,
    ],
    [['--wait', 'Forever'], /\(ms, s, m, h, d or w\).* or forever, but got "Forever"/],
    [['--wait', '30d'], /at most 24d20h31m23s647ms .*, or forever/],
    [
      ['--ttl', '24d', '--lock-delay', '24d'],
      /--lock-delay must be at most 20h31m23s647ms with --ttl 24d .*but got 24d$/m,
    ],
    [['--wait', 'soon'], /--wait must be a duration/],
    [['--wait', '1s', '-n'], /cannot be used together/],
    [['--grace', 'forever'], /--grace must be a duration/],
    [['--limit', '0'], /--limit must be an integer from 1 to 10000/],
    [['--limit', '2', '--once-per', '1h'], /cannot be used together/],
    [['--once-per', '0s'], /--once-per must be longer than 0s/],
    [['-E', '256'], /from 0 to 255/],
    [['--not-ready-exit-code', '256'], /--not-ready-exit-code must be .* from 0 to 255/],
    [['-E', '1.5'], /from 0 to 255/],
    [['--namespace', ''], /--namespace must be a non-empty string/],
    [['--label', 'x'.repeat(300)], /--label must be at most 255 bytes/],
  ]
  for (const [options, message] of cases) {
    test(options.join(' ').slice(0, 40), async () => {
      const { code, stdout, stderr } = await cli.run(['run', ...options, 'k', '--', 'echo', 'ran'])
      assert.deepEqual([code, stdout], [64, ''], stderr)
      assert.match(stderr, ONE_LINE)
      assert.match(stderr, message)
    })
  }
  test('accepts keys of 1 to 1,024 bytes', async () => {
    for (const [key, expected] of [
      ['', 64],
      ['x'.repeat(1_025), 64],
      ['x'.repeat(1_024), 0],
      ['{a}:/.. 😀', 0],
    ] as const) {
      const args = ['run', key, '--', 'true']
      assert.equal((await cli.run(args)).code, expected, JSON.stringify(key.slice(0, 20)))
    }
  })
})

test('doctor reports the minimum TTL that run accepts', async () => {
  const { stdout } = await cli.run(['doctor'])
  const [, minimum] = /at least (\w+) for holdfast run/m.exec(stdout) ?? []
  const { stderr } = await cli.run(['run', '--ttl', '1ms', 'k', '--', 'true'])
  assert.ok(minimum && stderr.includes(`--ttl must be at least ${minimum} `), stdout + stderr)
})

test('every command accepts keys that begin with a dash', async () => {
  for (const key of ['--json', '--']) {
    const holder = cli.start(['run', '--ttl', '5s', '--label', 'dashed', '--', key, '--', 'sh', '-c', 'echo up; cat'], {
      stdin: 'open',
    })
    await holder.waitForOutput(/up/)
    const shown = await cli.run(['show', '--', key])
    assert.equal(shown.code, 0, shown.stderr)
    assert.ok(shown.stdout.includes(`holdfast revoke -- ${key}\n`), shown.stdout)
    assert.match((await cli.run(['ls', '--', key])).stdout, new RegExp(`^${key} .*dashed`, 'm'))
    const second = await cli.run(['run', '-n', '--', key, '--', 'true'])
    assert.equal(second.code, 75, second.stderr)
    assert.equal((await cli.run(['revoke', '--', key])).code, 0)
    assert.equal((await holder.exited) === 76, true)
  }
})

test('Node.js warnings are suppressed', async () => {
  const planted = 'data:text/javascript,setTimeout(()=>process.emitWarning(`planted`),150)'
  const { stderr, code } = await cli.run(['run', 'k', '--', 'sleep', '0.2'], {
    env: { NODE_OPTIONS: `--import=${planted}` },
  })
  assert.deepEqual([code, stderr], [0, ''])
})
