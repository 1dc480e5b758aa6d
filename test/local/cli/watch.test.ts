/** Tests `ls --watch` and `show --watch` with redirected output. */

import assert from 'node:assert/strict'
import { readdirSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { constants } from 'node:os'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { cliFixture, eventually, MAIN, type Running, START_MS } from '../../support/cli/fixture.js'
import { LINUX_ONLY } from '../../support/host/platform.js'
import { withRaw } from '../../support/sqlite/raw.js'

const cli = cliFixture()
const hold = async (key: string, label = key): Promise<Running> => {
  const holder = cli.start(['run', '--label', label, key, '--', 'sh', '-c', 'echo up; cat'], { stdin: 'open' })
  await holder.waitForOutput(/up/)
  return holder
}
const release = async (holder: Running): Promise<void> => {
  holder.process.stdin?.end()
  await holder.ended
}
const FAST = ['--watch', '--interval', '100ms']
const lines = (running: Running): string[] => running.stdout().split('\n').slice(0, -1)

describe('--json --watch: one line for each change', () => {
  test('ls prints arrays and ignores renewals', async () => {
    const a = await hold('a')
    const watch = cli.start(['ls', '--json', ...FAST])
    await eventually('the first line', () => lines(watch).length === 1)
    const b = cli.start(['run', '--ttl', '6s', 'b', '--', 'sh', '-c', 'echo up; cat'], { stdin: 'open' })
    await eventually('b is listed', () => lines(watch).length === 2, START_MS)
    const expiry = () =>
      withRaw(cli.db, (raw) =>
        Number(raw.prepare("SELECT expires FROM holdfast_leases WHERE name = 'b'").get().expires),
      )
    const first = expiry()
    await eventually('a heartbeat has renewed b', () => expiry() > first + 1_000, START_MS, 50)
    // The next polls of the watch must not print a line.
    await delay(300)
    const { remainingMs } = JSON.parse((await cli.run(['show', '--json', 'b'])).stdout) as { remainingMs: number }
    assert.ok(remainingMs <= 6_000)
    await release(b)
    await eventually('b is gone', () => lines(watch).length === 3)
    await release(a)
    await eventually('both are gone', () => lines(watch).at(-1) === '[]')
    const keys = lines(watch).map((line) => (JSON.parse(line) as { key: string }[]).map(({ key }) => key).join())
    assert.deepEqual(keys, ['a', 'a,b', 'a', ''])
    watch.process.kill('SIGINT')
    assert.deepEqual([(await watch.ended).code, watch.stderr()], [130, ''])
  })

  test('show: an object, or null', async () => {
    const watch = cli.start(['show', '--json', ...FAST, 'k'])
    await eventually('free', () => lines(watch).length === 1)
    const k = await hold('k')
    await eventually('held', () => lines(watch).length === 2)
    assert.equal((await cli.run(['revoke', 'k'])).code, 0)
    await k.ended
    await eventually('free again', () => lines(watch).at(-1) === 'null' && lines(watch).length > 2)
    const states = lines(watch).map((line) => (JSON.parse(line) as { state: string } | null)?.state ?? null)
    assert.deepEqual([states[0], states[1], states.at(-1)], [null, 'held', null])
    watch.process.kill('SIGTERM')
    assert.equal((await watch.ended).code, 143)
  })
})

test('without --json, prints a timestamp and a table per change, with no escape sequences', async () => {
  const watch = cli.start(['ls', ...FAST])
  await watch.waitForOutput(/^\d{4}-\d\d-\d\dT[\d:.]+Z\nno keys are held in namespace "default" \(store: .*\n\n$/)
  const k = await hold('k')
  await watch.waitForOutput(/\n\d{4}-\d\d-\d\dT[\d:.]+Z\nKEY +FENCE .*\nk +\d+ +held +k .*\n\n$/)
  await release(k)
  watch.process.kill('SIGTERM')
  const { stdout } = await watch.ended
  assert.doesNotMatch(stdout, /\p{Cc}(?<!\n)/u)
})

describe('pipe handling', () => {
  test('a closed pipe is detected at the next change and is not an error', async () => {
    const line = `{ "${process.execPath}" ${MAIN} ls --json ${FAST.join(' ')}; echo "code $?" >&2; }`
    const watch = cli.spawn('sh', ['-c', `${line} | { head -1; exec <&-; echo closed; }`])
    await watch.waitForOutput(/closed/)
    const k = await hold('k')
    const { stdout, stderr } = await watch.ended
    await release(k)
    assert.deepEqual([stdout, stderr], ['[]\nclosed\n', 'code 0\n'])
  })

  /** Starts a watch whose first write stalls on a full pipe, the file `fifo`. */
  async function stalledWatch(fifo: string): Promise<Running> {
    const script = `exec "${process.execPath}" ${MAIN} ls --json --watch --interval 100ms 1>&9`
    const fill = `dd if=/dev/zero of=${fifo} bs=4096 oflag=nonblock`
    const watch = cli.spawn('sh', ['-c', `mkfifo ${fifo}; exec 9<>${fifo}; ${fill}; ${script}`])
    await watch.waitForOutput(/records out/)
    // holdfast reopens stdout for its first write.
    const { ino } = statSync(join(cli.directory, fifo))
    const fds = `/proc/${watch.pid}/fd`
    const isPipe = (fd: string) => statSync(join(fds, fd), { throwIfNoEntry: false })?.ino === ino
    await eventually('it writes', () => readdirSync(fds).some((fd) => Number(fd) > 10 && isPipe(fd)))
    return watch
  }

  test('a signal ends the watch while the reader is stalled', LINUX_ONLY, async () => {
    const watch = await stalledWatch('stalled')
    watch.process.kill('SIGTERM')
    await watch.exited
    assert.equal(watch.process.signalCode, 'SIGTERM', 'terminated by the signal itself')
  })

  test('a signal during a write lets the line finish, and gives the usual exit code', LINUX_ONLY, async () => {
    const watch = await stalledWatch('slow')
    const reader = await open(join(cli.directory, 'slow'))
    const catchesTerm = () => {
      const [, mask] = /^SigCgt:\s*(\w+)/m.exec(readFileSync(`/proc/${watch.pid}/status`, 'latin1')) ?? []
      return (BigInt(`0x${mask}`) >> BigInt(constants.signals.SIGTERM - 1)) % 2n === 1n
    }
    assert.ok(catchesTerm())
    watch.process.kill('SIGTERM')
    await eventually('the handler has run, and removed itself', () => !catchesTerm())
    const output = await reader.readFile('utf8').finally(() => reader.close())
    assert.equal(await watch.exited, 143)
    assert.match(output.replaceAll('\0', ''), /^\[.*\]\n$/)
  })
})

describe('store outages', () => {
  for (const args of [
    ['ls', '--json'],
    ['show', '--json', 'k'],
  ]) {
    test(`${args.join(' ')} reports the outage once, retries, and reports recovery`, async () => {
      const k = await hold('k')
      await release(k)
      const watch = cli.start([...args, ...FAST])
      await eventually('the first line', () => lines(watch).length === 1)
      renameSync(cli.db, `${cli.db}.away`)
      writeFileSync(cli.db, 'no database at all '.repeat(500))
      await watch.waitForOutput(/retrying every 100ms\n/)
      renameSync(`${cli.db}.away`, cli.db)
      await watch.waitForOutput(/is available again\n/)
      const again = await hold('k')
      await eventually('the watch resumes', () => lines(watch).length === 2)
      await release(again)
      watch.process.kill('SIGTERM')
      assert.equal((await watch.ended).code, 143)
      assert.match(watch.stderr(), /^holdfast: [^\n]+; retrying every 100ms\nholdfast: [^\n]+ is available again\n$/)
    })
  }

  test('exits immediately if the first poll fails', async () => {
    const { code, stdout } = await cli.run(['ls', ...FAST, '--store', `sqlite:${cli.directory}/no/such.db`])
    assert.deepEqual([code, stdout], [69, ''])
  })
})

test('rejects invalid option combinations', async () => {
  for (const [args, message] of [
    [['ls', '--interval', '1s'], /--interval requires --watch/],
    [['show', '--interval', '1s', 'k'], /--interval requires --watch/],
    [['ls', '--watch', '--interval', '10ms'], /--interval must be at least 100ms, but got 10ms/],
    [['ls', '--watch', '--interval', '5'], /for seconds write 5s/],
    [['ls', '--watch', '--keys'], /--keys cannot be combined with --watch/],
    [['ls', '--json', '--keys'], /--keys cannot be combined with --json/],
  ] as const) {
    const { code, stdout, stderr } = await cli.run(args)
    assert.deepEqual([code, stdout], [64, ''])
    assert.match(stderr, message)
  }
})

test('ls --keys prints only the keys', async () => {
  const holders = await Promise.all(['b', 'a b', 'a\n'].map((key) => hold(key)))
  assert.equal((await cli.run(['ls', '--keys'])).stdout, 'a\\n\na b\nb\n')
  assert.equal((await cli.run(['ls', '--keys', 'b'])).stdout, 'b\n')
  await Promise.all(holders.map(release))
})
