/** An inaccessible store must never be reported as having a free key. */
import assert from 'node:assert/strict'
import { chmodSync, existsSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { cliFixture, ONE_LINE } from '../../support/cli/fixture.js'

const cli = cliFixture()

const commandsFor = (store: string) => [
  ['ls', '--store', store],
  ['ls', '--json', '--store', store],
  ['show', '--store', store, 'k'],
  ['show', '--json', '--store', store, 'k'],
  ['revoke', '--store', store, 'k'],
  ['revoke', '--json', '--store', store, 'k'],
  ['revoke', '--force', '--yes', '--store', store, 'k'],
]

/** Runs only `show` by default: all commands open the file the same way. */
async function assertUnavailable(
  store: string,
  message: RegExp,
  commands = commandsFor(store).slice(2, 3),
): Promise<void> {
  for (const args of commands) {
    const { code, stdout, stderr } = await cli.runUnprivileged(args)
    assert.deepEqual([code, stdout], [69, ''], `${args.join(' ')}: ${stderr}`)
    assert.match(stderr, ONE_LINE)
    assert.match(stderr, message)
    assert.doesNotMatch(stderr, /is free|is not held|no keys .*are held/)
  }
}

describe('exits with 69 if the lease file is inaccessible', () => {
  test('a directory without search permission that contains a held key', async () => {
    const directory = join(cli.directory, 'private')
    mkdirSync(directory)
    const holder = cli.start(
      ['run', '--ttl', '10m', '--store', `sqlite:${directory}/l.db`, 'k', '--', 'sh', '-c', 'echo up; cat'],
      {
        stdin: 'open',
      },
    )
    await holder.waitForOutput(/up/)
    // A running holder would notice the change too, and give up its lease.
    holder.process.kill('SIGSTOP')
    chmodSync(directory, 0o000)
    await assertUnavailable(`sqlite:${directory}/l.db`, /permission denied/, commandsFor(`sqlite:${directory}/l.db`))
    await assertUnavailable(`sqlite:${directory}/none.db`, /permission denied/)
    await assertUnavailable(`sqlite:${directory}/none/l.db`, /permission denied/)
    chmodSync(directory, 0o700)
    holder.process.kill('SIGCONT')
    holder.process.stdin?.end()
    assert.equal((await holder.ended).code, 0)
  })

  test('an unreadable file', async () => {
    const path = join(cli.directory, 'unreadable.db')
    await cli.run(['run', '--store', `sqlite:${path}`, 'k', '--', 'true'])
    chmodSync(path, 0o000)
    await assertUnavailable(`sqlite:${path}`, /unreadable\.db/)
  })

  for (const [title, path] of [
    ['a name that is too long', () => join(cli.directory, 'x'.repeat(300))],
    ['a path that is too long', () => join(cli.directory, 'x/'.repeat(3_000), 'l.db')],
    ['a missing directory', () => join(cli.directory, 'no/such/l.db')],
    ['a directory instead of a file', () => cli.directory],
    ['a symbolic link loop', () => link('circle', 'circle')],
    ['a path component is a file', () => join(createFile('plain'), 'l.db')],
  ] as const) {
    test(title, () => assertUnavailable(`sqlite:${path()}`, /^holdfast: /))
  }
  function link(name: string, target: string): string {
    symlinkSync(target, join(cli.directory, name))
    return join(cli.directory, name)
  }
  function createFile(name: string): string {
    writeFileSync(join(cli.directory, name), '')
    return join(cli.directory, name)
  }
})

test('a missing file in a readable directory counts as empty and is not created', async () => {
  const directory = join(cli.directory, 'empty')
  mkdirSync(directory)
  const store = `sqlite:${directory}/l.db`
  const results = await Promise.all(commandsFor(store).map((args) => cli.run(args)))
  assert.deepEqual(
    results.map(({ code, stdout }) => [code, stdout]),
    [
      [0, ''],
      [0, '[]\n'],
      [1, ''],
      [1, 'null\n'],
      [1, ''],
      [1, '{"key":"k","outcome":"absent"}\n'],
      [1, ''],
    ],
  )
  assert.equal(existsSync(join(directory, 'l.db')), false)
})
