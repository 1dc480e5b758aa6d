/** Tests the creation of the default lease file in the user's state directory. */
import assert from 'node:assert/strict'
import { chmodSync, chownSync, existsSync, mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { describe, test } from 'node:test'
import { cliFixture, ONE_LINE } from '../../support/cli/fixture.js'
import { LINUX_ONLY, NOT_ON_WINDOWS } from '../../support/host/platform.js'

const cli = cliFixture()
const directory = (name: string): string => {
  const path = join(cli.directory, name)
  mkdirSync(path, { recursive: true })
  return path
}

test('creates a private directory and file in the state directory', async () => {
  const [home, bare] = [directory('home'), directory('bare')]
  for (const [env, expected] of [
    [{ HOME: home, XDG_STATE_HOME: '' }, join(home, '.local/state/holdfast')],
    [{ HOME: home, XDG_STATE_HOME: join(home, 'state') }, join(home, 'state/holdfast')],
    [{ HOME: home, XDG_STATE_HOME: `${home}/slash//` }, join(home, 'slash/holdfast')],
    [{ HOME: '/nonexistent', XDG_STATE_HOME: join(home, 'state') }, join(home, 'state/holdfast')],
    [{ HOME: bare, XDG_STATE_HOME: 'relative' }, join(bare, '.local/state/holdfast')],
  ] as const) {
    const { code, stderr } = await cli.run(['run', 'k', '--', 'true'], { env })
    assert.deepEqual([code, stderr], [0, ''])
    assert.equal(statSync(expected).mode & 0o777, 0o700)
    assert.equal(statSync(join(expected, 'leases.db')).mode & 0o777, 0o600)
  }
  assert.equal(existsSync('/nonexistent'), false)
})

test('concurrent first runs all succeed', async () => {
  const home = directory('together')
  const all = Array.from({ length: 5 }, () =>
    cli.run(['run', 'k', '--', 'true'], { env: { HOME: home, XDG_STATE_HOME: '' } }),
  )
  for (const { code, stderr } of await Promise.all(all)) assert.equal(code, 0, stderr)
})

describe('if a parent directory forbids creating the directory, the error names it', () => {
  async function refusal(name: string, prepare: (parent: string) => void): Promise<string> {
    const parent = directory(name)
    prepare(parent)
    const { code, stderr } = await cli.runUnprivileged(['ls'], { env: { XDG_STATE_HOME: parent } })
    assert.equal(code, 69, stderr)
    assert.doesNotMatch(stderr, /create it/)
    return stderr.replaceAll(parent, 'PARENT')
  }

  test('it is read-only', NOT_ON_WINDOWS, async () => {
    assert.match(
      await refusal('read-only', (parent) => chmodSync(parent, 0o500)),
      /may not write to PARENT, so change its perm/,
    )
  })

  const AS_ROOT = { skip: process.getuid?.() !== 0 && 'only root can change an owner' }

  test("it is another user's home or the root directory, whose owner must not change", AS_ROOT, async () => {
    const prepare = (parent: string) => {
      for (const path of [parent, dirname(parent)]) chownSync(path, 1, 1)
    }
    assert.match(await refusal('homes/other', prepare), /PARENT belongs to user 1, so ask its owner to create/)
  })

  test('it belongs to another user', AS_ROOT, async () => {
    assert.match(
      await refusal('foreign', (parent) => chownSync(parent, 1, 1)),
      /PARENT belongs to user 1, so change its owner/,
    )
  })
})

describe('if the directory cannot be created, exits with 69, suggests a remedy and creates nothing', () => {
  const file = () => {
    const path = join(cli.directory, 'regular-file')
    writeFileSync(path, '')
    return path
  }
  const cases: [string, () => NodeJS.ProcessEnv, RegExp][] = [
    ['HOME under /proc', () => ({ HOME: '/proc', XDG_STATE_HOME: '' }), /cannot create the directory \/proc\/\.local/],
    [
      'XDG_STATE_HOME under /proc',
      () => ({ XDG_STATE_HOME: '/proc/state' }),
      /cannot create the directory \/proc\/state/,
    ],
    [
      'HOME does not exist',
      () => ({ HOME: join(cli.directory, 'no/home'), XDG_STATE_HOME: '' }),
      /the home directory, \S+no\/home, does not exist; create it, or/,
    ],
    [
      'the parent of XDG_STATE_HOME does not exist',
      () => ({ XDG_STATE_HOME: join(cli.directory, 'no/such/state') }),
      /the parent directory of XDG_STATE_HOME, \S+no\/such, does not exist/,
    ],
    [
      'XDG_STATE_HOME is a file',
      () => ({ XDG_STATE_HOME: file() }),
      /cannot create the directory .*a file .* has that name/,
    ],
    ['HOME is a file', () => ({ HOME: file(), XDG_STATE_HOME: '' }), /the home directory, \S+, is not a directory/],
    ['HOME is below a file', () => ({ HOME: join(file(), 'x'), XDG_STATE_HOME: '' }), /does not exist/],
    ['HOME has a name that is too long', () => ({ HOME: `/${'x'.repeat(300)}`, XDG_STATE_HOME: '' }), /ENAMETOOLONG/],
  ]
  const commands = [['run', 'k', '--', 'true'], ['ls'], ['show', '--json', 'k'], ['revoke', 'k']]
  for (const [index, [title, env, message]] of cases.entries()) {
    test(title, title.includes('/proc') ? LINUX_ONLY : {}, async () => {
      const given = env()
      const before = readdirSync(cli.directory)
      for (const args of index === 0 ? commands : commands.slice(0, 1)) {
        const { code, stdout, stderr } = await cli.run(args, { env: given })
        assert.deepEqual([code, stdout], [69, ''], stderr)
        assert.match(stderr, ONE_LINE)
        assert.match(stderr, message)
        assert.match(stderr, /pass --store sqlite:\/path/)
      }
      assert.deepEqual(readdirSync(cli.directory), before)
    })
  }
})
