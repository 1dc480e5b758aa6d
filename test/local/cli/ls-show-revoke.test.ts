/** Tests `ls`, `show`, `revoke`, and how the CLI reports store errors. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { chmodSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { cliFixture, MAIN, ONE_LINE, type Running } from '../../support/cli/fixture.js'

const cli = cliFixture()
const HOSTILE = 'evil\x1b[2J\nholdfast: forged \u202e'

describe('held keys', () => {
  const holders: Running[] = []
  before(async () => {
    for (const [key, label] of [
      ['job:a', 'one'],
      ['job:b', 'two'],
      ['zzz', '✅'],
      [HOSTILE, '\x1b[31mred'],
    ] as const) {
      holders.push(cli.start(['run', '--label', label, key, '--', 'sh', '-c', 'echo up; cat'], { stdin: 'open' }))
    }
    await Promise.all(holders.map((holder) => holder.waitForOutput(/up/)))
  })
  after(async () => {
    for (const holder of holders) holder.process.stdin?.end()
    await Promise.all(holders.map((holder) => holder.ended))
  })

  test('ls prints a sorted table with one line per key and escapes control characters', async () => {
    const { code, stdout, stderr } = await cli.run(['ls'])
    assert.deepEqual([code, stderr], [0, ''])
    const [heads, ...rows] = stdout.trimEnd().split('\n')
    assert.match(heads ?? '', /^KEY +FENCE +STATE +HOLDER +HELD FOR +TTL LEFT +WAITING$/)
    assert.equal(rows.length, 4)
    assert.match(rows[0] ?? '', /^evil\\x1b\[2J\\nholdfast: forged \\u202e +\d+ +held +\\x1b\[31mred /)
    assert.match(rows[1] ?? '', /^job:a +\d+ +held +one +[\d.]+m?s +[\d.]+s +unknown$/)
    assert.match(rows[3] ?? '', / ✅ {11}\d/, 'the emoji takes two of the eleven cells of its column')
    assert.doesNotMatch(stdout, /\p{Cc}(?<!\n)/u)
  })

  test('ls with a prefix', async () => {
    const { stdout } = await cli.run(['ls', 'job:'])
    assert.deepEqual(stdout.match(/^\S+/gm), ['KEY', 'job:a', 'job:b'])
  })

  test('ls --json: one array, fences as strings, no owner', async () => {
    const { stdout, stderr } = await cli.run(['ls', '--json', 'job:'])
    assert.equal(stderr, '')
    const list = JSON.parse(stdout) as Record<string, unknown>[]
    assert.deepEqual(
      list.map(({ key, label, state, namespace }) => [key, label, state, namespace]),
      [
        ['job:a', 'one', 'held', 'default'],
        ['job:b', 'two', 'held', 'default'],
      ],
    )
    for (const each of list) {
      assert.match(String(each.fence), /^\d+$/)
      assert.equal(typeof each.fence, 'string')
      assert.ok(Number.isInteger(each.heldForMs) && Number.isInteger(each.remainingMs))
      assert.equal('owner' in each, false)
    }
  })

  test('ls | head -1: a closed pipe is not an error', async () => {
    const line = `{ "${process.execPath}" ${MAIN} ls; echo "code $?" >&2; } | head -1`
    const { stdout, stderr } = await cli.spawn('sh', ['-c', line]).ended
    assert.match(stdout, /^KEY[^\n]*\n$/)
    assert.equal(stderr, 'code 0\n')
    const untilClosed = '(trap "" PIPE; while echo 2>/dev/null; do sleep 0.02; done)'
    const closed = await cli.spawn('sh', [
      '-c',
      `{ ${untilClosed}; "${process.execPath}" ${MAIN} ls; echo "code $?" >&2; } | true`,
    ]).ended
    assert.equal(closed.stderr, 'code 0\n', 'the pipe was closed before the first write')
  })

  test('show prints one key as text or JSON', async () => {
    const { code, stdout } = await cli.run(['show', 'job:a'])
    assert.equal(code, 0)
    const lines = [
      /key +job:a/,
      /state +held/,
      /holder +one/,
      /host +\S+ \(this host\)/,
      /held for +\S+/,
      /since +\d{4}-\d\d-\d\d \d\d:\d\d:\d\d \S+/,
      /ttl left +\S+/,
      /fence +\d+/,
      /waiting +unknown/,
      /store +\S+leases\.db/,
      /namespace default/,
      /next +to revoke it: holdfast revoke job:a/,
    ]
    assert.match(stdout, new RegExp(`^${lines.map(({ source }) => source).join('\n')}\n$`))
    const json = JSON.parse((await cli.run(['show', '--json', 'job:a'])).stdout) as Record<string, unknown>
    assert.deepEqual([json.key, json.label, typeof json.fence, json.store], ['job:a', 'one', 'string', cli.db])
    const since = Date.parse(String(json.since))
    assert.ok(Math.abs(Date.now() - Number(json.heldForMs) - since) < 5_000, String(json.since))
  })

  test('namespaces are isolated', async () => {
    assert.equal((await cli.run(['ls', '--json', '--namespace', 'other'])).stdout, '[]\n')
    assert.equal((await cli.run(['show', '--namespace', 'other', 'job:a'])).code, 1)
    assert.equal((await cli.run(['run', '-n', '--namespace', 'other', 'job:a', '--', 'true'])).code, 0)
  })

  test('messages escape control characters in keys', async () => {
    for (const args of [
      ['run', '-n', HOSTILE, '--', 'true'],
      ['show', '--namespace', 'other', HOSTILE],
      ['run', HOSTILE, 'x'],
    ]) {
      const { stderr } = await cli.run(args)
      assert.match(stderr, ONE_LINE)
      assert.doesNotMatch(stderr, /\p{Cc}(?<!\n)|\u202e/u)
    }
  })

  test('--force without a terminal needs --yes', async () => {
    const { code, stderr } = await cli.run(['revoke', '--force', 'zzz'])
    assert.equal(code, 64)
    assert.match(stderr, /pass --yes/)
    assert.equal((await cli.run(['show', 'zzz'])).code, 0)
  })
})

test('revoke --fence frees only the lease with that token', async () => {
  await cli.run(['acquire', '--ttl', '5m', 'named'])
  const { fence } = JSON.parse((await cli.run(['show', '--json', 'named'])).stdout)
  const revoke = (...flags: string[]) => cli.run(['revoke', ...flags, 'named'])
  assert.equal((await revoke('--fence', fence)).code, 64)
  assert.equal((await revoke('--force', '--yes', '--fence', '')).code, 64)
  const other = await revoke('--force', '--yes', '--fence', `${BigInt(fence) + 1n}`)
  assert.equal(other.code, 1)
  assert.match(other.stderr, /nothing was revoked: .* is held/)
  assert.equal((await revoke('--force', '--yes', '--fence', fence)).code, 0)
  assert.equal((await cli.run(['show', 'named'])).code, 1)
})

describe('a free key', () => {
  test('show and revoke exit with 1, show --json prints null, and ls reports no keys', async () => {
    const shown = await cli.run(['show', 'free'])
    assert.deepEqual([shown.code, shown.stdout], [1, ''])
    assert.match(shown.stderr, /"free" is free/)
    const json = await cli.run(['show', '--json', 'free'])
    assert.deepEqual([json.code, json.stdout, json.stderr], [1, 'null\n', ''])
    const revoked = await cli.run(['revoke', 'free'])
    assert.equal(revoked.code, 1)
    assert.match(revoked.stderr, /"free" is not held/)
    assert.deepEqual(JSON.parse((await cli.run(['revoke', '--json', 'free'])).stdout), {
      key: 'free',
      outcome: 'absent',
    })
    assert.match((await cli.run(['ls', 'none:'])).stderr, /no keys with prefix "none:" are held in namespace "default"/)
  })
})

describe('store errors have one line, a remedy and the right exit code', () => {
  const cases: [string, () => string, number, RegExp][] = [
    [
      'a missing directory',
      () => join(cli.directory, 'no/such/leases.db'),
      69,
      /directory .* does not exist.*mkdir -p/,
    ],
    ['a directory', () => cli.directory, 69, /is a directory/],
    ['not SQLite', () => file('text.db', 'hello '.repeat(1000)), 78, /not a SQLite database/],
    ['a newer schema', () => newerSchema(), 78, /schema 99, written by a newer release/],
    ['part of the path is a file', () => join(file('plain', ''), 'x.db'), 69, /is not a directory/],
  ]
  function file(name: string, text: string): string {
    const path = join(cli.directory, name)
    writeFileSync(path, text)
    return path
  }
  function newerSchema(): string {
    const path = join(cli.directory, 'newer.db')
    spawnSync(process.execPath, [MAIN, 'run', '--store', `sqlite:${path}`, 'k', '--', 'true'])
    cli.sql('UPDATE holdfast_meta SET schema = 99', path)
    return path
  }
  for (const [title, path, expected, message] of cases) {
    test(title, async () => {
      const store = ['--store', `sqlite:${path()}`]
      for (const args of [
        ['run', ...store, 'k', '--', 'echo', 'ran'],
        ['ls', ...store],
      ]) {
        const { code, stdout, stderr } = await cli.run(args)
        assert.deepEqual([code, stdout], [expected, ''], `${args.join(' ')}: ${stderr}`)
        assert.match(stderr, ONE_LINE)
        assert.match(stderr, message)
      }
    })
  }

  test('a read-only directory', async () => {
    const directory = join(cli.directory, 'read-only')
    mkdirSync(directory)
    chmodSync(directory, 0o500)
    const { code, stderr } = await cli.runUnprivileged([
      'run',
      '--store',
      `sqlite:${directory}/k.db`,
      'k',
      '--',
      'true',
    ])
    assert.equal(code, 69, stderr)
    assert.match(stderr, ONE_LINE)
    assert.match(stderr, /read-only|permission denied/)
  })
})
