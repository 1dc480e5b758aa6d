/** Basic behaviour of `holdfast run`: waiting, fencing tokens and the command's environment. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { alive, cliFixture, eventually, MAIN, ONE_LINE, pidsIn } from '../../support/cli/fixture.js'
import { waitForHelper } from '../../support/cli/run-losses.js'
import { LINUX_ONLY, NOT_ON_WINDOWS } from '../../support/host/platform.js'

const cli = cliFixture()

test('each run gets a higher fencing token', NOT_ON_WINDOWS, async () => {
  const fences: bigint[] = []
  for (let round = 0; round < 3; round++) {
    const { code, stdout, stderr } = await cli.run(['run', 'fence', '--', 'sh', '-c', 'echo $HOLDFAST_FENCE'])
    assert.deepEqual([code, stderr], [0, ''])
    fences.push(BigInt(stdout.trim()))
  }
  assert.ok(
    fences.every((fence, index) => index === 0 || fence > (fences[index - 1] ?? fence)),
    fences.join(' '),
  )
})

describe('with a second holder', NOT_ON_WINDOWS, () => {
  test('-n exits with 75 and reports the holder, hold time, store and remedy', async () => {
    const holder = cli.start(['run', '--label', 'first', 'taken', '--', 'sh', '-c', 'echo up; sleep 300'])
    await holder.waitForOutput(/up/)
    const { code, stdout, stderr } = await cli.run(['run', '-n', 'taken', '--', 'echo', 'ran'])
    assert.deepEqual([code, stdout], [75, ''])
    assert.match(stderr, ONE_LINE)
    // Without a boot ID, SQLite cannot tell how long another process has held a key.
    if (LINUX_ONLY.skip) assert.match(stderr, /"taken" is held by first \(fence \d+\)/)
    else assert.match(stderr, /"taken" is held by first for \d+(ms|\.\d+s|s) \(fence \d+\)/)
    assert.ok(stderr.includes(cli.db), stderr)
    assert.match(stderr, /holdfast revoke taken/)

    const waiting = await cli.run(['run', '--wait', '2s', 'taken', '--', 'echo', 'ran'])
    assert.deepEqual([waiting.code, waiting.stdout], [75, ''])
    assert.ok(waiting.ms > 2_000, `${waiting.ms} ms`)
    assert.equal(waiting.stderr.match(/waiting/g)?.length, 1, waiting.stderr)
    assert.match(waiting.stderr, /waited [\d.]+s/)

    const quiet = await cli.run(['run', '-n', '-E', '0', '--quiet', 'taken', '--', 'echo', 'ran'])
    assert.deepEqual([quiet.code, quiet.stdout, quiet.stderr], [0, '', ''], '--quiet -E 0 prints nothing')
    holder.process.kill('SIGTERM')
    assert.equal((await holder.ended).code, 143)
  })

  test('a waiter runs when the holder exits', async () => {
    const first = cli.start(['run', 'jobs', '--', 'sh', '-c', 'echo up; cat'], { stdin: 'open' })
    await first.waitForOutput(/up/)
    const second = cli.start(['run', 'jobs', '--', 'echo', 'second'])
    await second.waitForOutput(/waiting/)
    first.process.stdin?.end()
    assert.equal((await first.ended).code, 0)
    const { code, stdout } = await second.ended
    assert.deepEqual([code, stdout], [0, 'second\n'])
  })
})

describe("the command's input and environment", NOT_ON_WINDOWS, () => {
  test('B214: arguments are passed unchanged', async () => {
    const args = ['-v', '--help', '--ttl', '5', '--', '', 'a b', '$HOME', '*', "'", '😀']
    const { code, stdout } = await cli.run(['run', 'k', '--', 'printf', '%s|', ...args])
    assert.deepEqual([code, stdout], [0, `${args.join('|')}|`])
  })

  test('stdin is passed byte for byte, including end of input', async () => {
    const input = 'line\n\0\u0001ü'.repeat(100_000)
    const { stdout } = await cli.run(['run', 'k', '--', 'sh', '-c', 'cat | cksum'], { input })
    const bare = await cli.spawn('cksum', [], { input }).ended
    assert.equal(stdout, bare.stdout)
  })

  test('pipes stay blocking, since many programs fail on EAGAIN', LINUX_ONLY, async () => {
    const script = 'for fd in 0 1 2; do awk "/flags/ { print \\$2 }" /proc/self/fdinfo/$fd; done'
    const { stdout } = await cli.run(['run', 'k', '--', 'sh', '-c', script])
    const flags = stdout
      .trim()
      .split('\n')
      .map((each) => Number.parseInt(each, 8) & 0o4000)
    assert.deepEqual(flags, [0, 0, 0])
  })

  test('a variable that is not UTF-8 is rejected by name', LINUX_ONLY, async () => {
    const args = [process.execPath, MAIN, 'run', `--store=sqlite:${cli.db}`, 'k', '--', 'printenv', 'OUT']
    const runWith = (bytes: string, prefix = '') =>
      cli.spawn('sh', ['-c', `OTHER="$(printf '${bytes}')" exec ${prefix} "$@"`, 'sh', ...args], {
        env: { OUT: 'é\ufffd' },
      }).ended
    const { code, stdout, stderr } = await runWith('secret\\351')
    assert.deepEqual([code, stdout], [64, ''])
    assert.match(stderr, /the variable OTHER is not valid UTF-8.*env -u OTHER/)
    assert.doesNotMatch(stderr, /secret/)
    for (const result of [await runWith('\\303\\251'), await runWith('\\351', 'env -u OTHER')])
      assert.deepEqual([result.code, result.stdout], [0, 'é\ufffd\n'])
  })

  test('arguments that are not UTF-8 are rejected', LINUX_ONLY, async () => {
    const line = `exec "${process.execPath}" "$0" run k -- printf %s "$(printf 'a\\351b')"`
    const { code, stderr, stdout } = await cli.spawn('sh', ['-c', line, MAIN]).ended
    assert.deepEqual([code, stdout], [64, ''])
    assert.match(stderr, /not valid UTF-8/)
    assert.equal(
      (await cli.run(['run', 'k', '--', 'printf', '%s', '\ufffd'])).stdout,
      '\ufffd',
      'the character itself is fine',
    )
  })

  test('the key and store are exported, and a nested holdfast uses that store', async () => {
    const db = join(cli.directory, 'my leases.db')
    const script = 'echo $HOLDFAST_KEY $HOLDFAST_STORE; cd /; "$NODE" "$MAIN" show --json "$HOLDFAST_KEY"'
    const env = { NODE: process.execPath, MAIN }
    const { code, stdout } = await cli.run(
      ['run', '--store', 'sqlite:my leases.db', 'outer', '--', 'sh', '-c', script],
      { env },
    )
    assert.equal(code, 0)
    const [first, ...json] = stdout.split('\n')
    assert.equal(first, `outer sqlite:${db.replaceAll(' ', '%20')}`)
    assert.equal((JSON.parse(json.join('\n')) as { key: string }).key, 'outer')
  })

  test('a nested run works on another key and warns about reentrancy on the same key', async () => {
    const nested = (key: string, ...more: string[]) => [
      process.execPath,
      MAIN,
      'run',
      ...more,
      key,
      '--',
      'sh',
      '-c',
      'echo $HOLDFAST_KEY',
    ]
    const other = await cli.run(['run', 'a', '--', ...nested('b')])
    assert.deepEqual([other.code, other.stdout, other.stderr], [0, 'b\n', ''])
    const same = cli.start(['run', 'a', '--', ...nested('a')])
    await same.waitForOutput(/leases are not re-?entrant/)
    same.process.kill('SIGTERM')
    assert.deepEqual([(await same.ended).code, same.stdout()], [143, ''])
  })

  test('with --no-inherit-store, a nested call without a store exits with 64', async () => {
    const { code, stderr } = await cli.run(['run', '--no-inherit-store', 'a', '--', process.execPath, MAIN, 'ls'])
    assert.equal(code, 64)
    assert.match(stderr, /HOLDFAST_STORE .*refuse:.*--store/)
  })
})

test('processes that outlive the command are reported but not killed', LINUX_ONLY, async () => {
  // One in its process group, one in a session of its own, both without a parent.
  const script = "(sleep 300 >&- 2>&- & echo pid $!); (setsid sh -c 'echo pid $$; exec sleep 300 >&- 2>&-' &); cat"
  const runner = cli.start(['run', 'left', '--', 'sh', '-c', script], { stdin: 'open' })
  const isSleeping = (pid: number) => readFileSync(`/proc/${pid}/comm`, 'utf8') === 'sleep\n'
  await eventually('both have started', () => pidsIn(runner.stdout()).filter(isSleeping).length === 2)
  runner.process.stdin?.end()
  const { code, stdout, stderr } = await runner.ended
  const pids = pidsIn(stdout)
  assert.deepEqual([code, pids.length], [0, 2])
  for (const pid of pids) {
    assert.match(stderr, new RegExp(`left processes running without the lease.*sleep \\(pid ${pid}\\)`))
    assert.ok(alive(pid))
  }
  assert.equal((await cli.run(['show', 'left'])).code, 1, 'the lease ended with the command')
})

test('a lease is renewed for as long as the command runs', NOT_ON_WINDOWS, async () => {
  const runner = cli.start(['run', '--quiet', '--ttl', '4s', 'long', '--', 'sh', '-c', 'echo up; read line'], {
    stdin: 'open',
  })
  await runner.waitForOutput(/up/)
  assert.equal((await cli.run(['run', '--wait', '5s', 'long', '--', 'true'])).code, 75)
  runner.process.stdin?.end('done\n')
  const { code, stderr } = await runner.ended
  assert.deepEqual([code, stderr], [0, ''])
})

test('--min-hold does not keep the key if the command did not run', NOT_ON_WINDOWS, async () => {
  const run = async (...args: string[]) => (await cli.run(['run', '-n', ...args])).code
  assert.equal(await run('--min-hold', '1h', 'unused', '--', 'no-such-command'), 127)
  assert.equal(await run('--once-per', '24h', 'unused', '--', 'true'), 0)
  assert.equal(await run('--once-per', '24h', '--min-hold', '1h', '-E', '9', 'unused', '--', 'true'), 9)
  assert.equal(await run('unused', '--', 'true'), 0)
})

test('--min-hold keeps the key after a short command', NOT_ON_WINDOWS, async () => {
  const startedAt = performance.now()
  assert.equal((await cli.run(['run', '--min-hold', '3s', 'min', '--', 'true'])).code, 0)
  const later = await cli.run(['run', '--wait', '20s', 'min', '--', 'true'])
  assert.equal(later.code, 0)
  assert.ok(performance.now() - startedAt >= 3_000)
})

test('no lease remains after all runs', NOT_ON_WINDOWS, async () => {
  const { stdout } = await cli.run(['ls', '--json'])
  assert.equal(stdout, '[]\n')
})

test('the watchdogs do not get the secrets of the environment', LINUX_ONLY, async () => {
  const url = 'redis://app:s3cret@cache'
  const env = { HOLDFAST_STORE: url, CACHE_URL: url, PGPASSWORD: 's3cret', PLAIN: 'kept' }
  const command = ['sh', '-c', 'echo "$PGPASSWORD"; exec cat']
  const run = cli.start(['run', '--store', 'sqlite:secrets.db', 'k', '--', ...command], { env, stdin: 'open' })
  await run.waitForOutput(/^s3cret$/m)
  for (const helper of ['watchdog', 'backup'] as const) {
    const variables = readFileSync(`/proc/${await waitForHelper(run.pid, helper)}/environ`, 'utf8')
    assert.match(variables, /PLAIN=kept/)
    assert.doesNotMatch(variables, /s3cret/)
  }
  run.process.stdin?.end()
  assert.equal((await run.ended).code, 0)
})
