import assert from 'node:assert/strict'
import { existsSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { describe } from 'node:test'
import { isolatedTest } from '../../support/cli/fixture.js'

const ECHO = ['--', 'echo', 'ran']
const WARNING = /^holdfast: warning: no store is set.*name that file: --store (.*) \[HOLDFAST_DEFAULT_STORE\]\n$/
const NOT_GIVEN = /neither --store nor HOLDFAST_STORE was given/

async function stderrOf(cli, args, env = {}) {
  const { code, stdout, stderr } = await cli.run(['run', ...args, ...ECHO], { env })
  assert.deepEqual([code, stdout], [0, 'ran\n'], stderr)
  return stderr
}

describe('without a store', { concurrency: 2 }, () => {
  isolatedTest('a plain run warns only in CI', async (cli) => {
    for (const CI of [undefined, '', 'false', '0']) assert.equal(await stderrOf(cli, ['k'], { CI }), '')
    for (const CI of ['true', 'woodpecker']) assert.match(await stderrOf(cli, ['-q', 'k'], { CI }), WARNING)
    assert.equal(await stderrOf(cli, ['k'], { CI: '1', HOLDFAST_STORE: `sqlite:${cli.db}` }), '')
  })

  isolatedTest('acquire and elect warn in CI, and the advice selects the same file', async (cli) => {
    const env = { CI: 'true' }
    assert.equal((await cli.run(['acquire', '--ttl', '1m', 'other'])).stderr, '')
    const { code, stdout, stderr } = await cli.run(['acquire', '--json', '--ttl', '1m', 'k'], { env })
    assert.deepEqual([code, JSON.parse(stdout).key], [0, 'k'])
    const second = await cli.run(['run', '-n', '--store', WARNING.exec(stderr)[1], 'k', ...ECHO], { env })
    assert.equal(second.code, 75)
    assert.doesNotMatch(second.stderr, /warning/)
    await cli.start(['elect', 'k', ...ECHO], { env }).waitForOutput(/HOLDFAST_DEFAULT_STORE/)
  })

  isolatedTest('the advice works on a fresh runner, and no other directory is created', async (cli) => {
    const env = { CI: 'true', XDG_STATE_HOME: join(cli.directory, 'fresh') }
    const [, url] = WARNING.exec(await stderrOf(cli, ['k'], env))
    rmSync(env.XDG_STATE_HOME, { recursive: true })
    const other = await cli.run(['run', '--store', url.replace('leases.db', 'other.db'), 'k', ...ECHO], { env })
    assert.deepEqual([other.code, existsSync(env.XDG_STATE_HOME)], [69, false])
    assert.equal(await stderrOf(cli, ['--store', url, 'k'], env), '')
  })

  isolatedTest("only a key's first slot warns", async (cli) => {
    assert.match(await stderrOf(cli, ['--slot', 'v1', 'k']), WARNING)
    assert.equal(await stderrOf(cli, ['--slot', 'v2', 'k']), '')
    assert.equal((await cli.run(['run', '-q', '-E', '0', '--slot', 'v2', 'k', ...ECHO])).stderr, '')
    assert.match(await stderrOf(cli, ['--once-per', '1d', '--retry', 'daily']), WARNING)
    assert.equal(await stderrOf(cli, ['--once-per', '1d', '--store', `sqlite:${cli.db}`, 'named']), '')
  })

  isolatedTest('a first slot in CI is logged as one warning', async (cli) => {
    assert.match(await stderrOf(cli, ['--slot', 'v1', '--json-log', 'log', 'k'], { CI: 'true' }), WARNING)
    assert.equal(readFileSync(join(cli.directory, 'log'), 'utf8').match(/HOLDFAST_DEFAULT_STORE/g).length, 1)
  })

  isolatedTest('a command that finds nothing says that no store was given', async (cli) => {
    for (const command of ['trigger k', 'jobs', 'history k', 'pause k', 'ls', 'show k']) {
      assert.match((await cli.run(command.split(' '))).stderr, NOT_GIVEN)
      const { stderr } = await cli.run(command.split(' '), { env: { HOLDFAST_STORE: `sqlite:${cli.db}` } })
      assert.ok(stderr.includes(`(store: ${cli.db})`), stderr)
    }
  })
})
