/** The status line that `run` updates on a terminal while it waits. */
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { cliFixture, eventually, MAIN, type Running } from '../../support/cli/fixture.js'

const cli = cliFixture()
const env = { NODE: process.execPath, MAIN }
const hold = async (key: string, ...options: string[]): Promise<Running> => {
  const holder = cli.start(['run', ...options, key, '--', 'sh', '-c', 'echo up; cat'], { stdin: 'open' })
  await holder.waitForOutput(/up/)
  return holder
}
const release = async (holder: Running) => {
  holder.process.stdin?.end()
  assert.equal((await holder.ended).code, 0)
}
describe('the status line', { concurrency: 3 }, () => {
  /** `script` allocates a terminal and copies its output to stdout. */
  const terminal = (line: string, more: NodeJS.ProcessEnv = {}) =>
    cli.spawn('script', ['-qec', line, '/dev/null'], { stdin: 'open', env: { ...env, TERM: 'xterm', ...more } })
  const ERASE = '\r\x1b[K'
  const waits = (key: string, options = '') => `"$NODE" "$MAIN" run ${options} ${key} -- echo "the command"`
  const updates = (text: string) =>
    text
      .split(ERASE)
      .slice(1)
      .map((each) => each.split('\n')[0] ?? '')
      .filter((each) => each.startsWith('holdfast: waiting'))
  const LABEL = 'a-rather-long-name-of-a-host.example.org:4711'
  let holder: Running
  before(async () => {
    holder = await hold('tty', '--label', LABEL)
  })
  after(() => release(holder))

  test('shows the wait, holder and hold time, and is cleared before the command starts', async () => {
    const mine = await hold('job', '--label', 'web-1:4711')
    const runner = terminal(`stty cols 120; ${waits('job', '--wait 5m')}`)
    await runner.waitForOutput(/waiting \d+s of 5m for "job": held for/)
    await release(mine)
    const { code, stdout } = await runner.ended
    assert.equal(code, 0)
    const shown = updates(stdout)
    assert.match(shown.at(-1) ?? '', /^holdfast: waiting \d+s of 5m for "job": held for \d+s by web-1:4711$/)
    const lines = stdout.split(/\r?\n/)
    assert.match(lines[0] ?? '', /^holdfast: "job" is held by web-1:4711 .*: holdfast revoke job$/)
    assert.ok((lines[1] ?? '').includes(`${ERASE}holdfast: acquired "job" after`), lines[1])
    assert.equal(lines[2], 'the command')
  })

  test('fits the terminal width, even after a resize', async () => {
    const widths = (text: string) => updates(text).map((each) => each.length)
    const runner = terminal(`stty -echo cols 50; ${waits('tty')} & read line; stty cols 30; wait`)
    await runner.waitForOutput(/…/)
    runner.process.stdin?.write('\n')
    await eventually('it was updated', () => updates(runner.stdout()).some((each) => each.length < 30))
    const shown = updates(runner.stdout())
    assert.ok(Math.max(...widths(runner.stdout())) < 50, JSON.stringify(shown))
    assert.ok(shown[0]?.endsWith('…') && shown[0].length > 40, JSON.stringify(shown))
    runner.process.kill('SIGKILL')
  })

  test('a paused terminal (Ctrl-S) blocks neither the command nor renewals', async () => {
    const mine = await hold('stopped')
    const done = join(cli.directory, 'done')
    const runner = terminal(`"$NODE" "$MAIN" run --ttl 7s stopped -- sh -c 'sleep 8; touch ${done}'`)
    await runner.waitForOutput(/waiting \d+s/)
    runner.process.stdin?.write('\x13')
    await release(mine)
    await eventually('the command has run to its end', () => existsSync(done))
    runner.process.stdin?.write('\x11')
    assert.equal((await runner.ended).code, 0)
  })

  test('is cleared when a signal cancels the wait', async () => {
    const runner = terminal(waits('tty'))
    await runner.waitForOutput(/waiting \d+s/)
    runner.process.stdin?.write('\x03')
    const { code, stdout } = await runner.ended
    assert.equal(code, 130)
    assert.match(
      stdout.slice(stdout.lastIndexOf(ERASE) + ERASE.length),
      /^(\^C)?holdfast: SIGINT interrupted the wait for "tty" after [^\n]+; the command was not started\r\n$/,
    )
  })

  describe('is hidden', { concurrency: 3 }, () => {
    for (const [what, line, more] of [
      ['--quiet', waits('tty', '--quiet --wait 2500ms'), {}],
      ['TERM=dumb', waits('tty', '--wait 2500ms'), { TERM: 'dumb' }],
      ['no TERM', waits('tty', '--wait 2500ms'), { TERM: '' }],
      ['CI', waits('tty', '--wait 2500ms'), cli.withStore({ CI: 'true' })],
      ['-n', waits('tty', '-n'), {}],
      ['stderr is a file', `${waits('tty', '--wait 2500ms')} 2>messages; cat messages; (exit 75)`, {}],
    ] as const) {
      test(`with ${what}`, async () => {
        const { code, stdout } = await terminal(line, more).ended
        assert.equal(code, 75, stdout)
        assert.match(stdout, /is held by/)
        assert.ok(!stdout.includes('\x1b'), stdout)
      })
    }
  })

  test('control: is shown by default', async () => {
    const { code, stdout } = await terminal(waits('tty', '--wait 2500ms')).ended
    assert.equal(code, 75, stdout)
    assert.ok(updates(stdout).length > 0, stdout)
  })

  test('is hidden for a background job', async () => {
    const line = `set -m; ${waits('tty', '--wait 2500ms')} & wait; echo over`
    const { stdout } = await terminal(`sh -c '${line}'`).ended
    assert.match(stdout, /over/)
    assert.match(stdout, /is held by/)
    assert.ok(!stdout.includes('\x1b'), stdout)
  })
})
