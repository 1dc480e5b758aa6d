/** The messages that `run` prints while it waits. */
import assert from 'node:assert/strict'
import { existsSync, mkdirSync, readFileSync, renameSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { cliFixture, eventually, ONE_LINE, type Running } from '../../support/cli/fixture.js'
import { LINUX_ONLY } from '../../support/host/platform.js'
import { withRaw } from '../../support/sqlite/raw.js'

const cli = cliFixture()
const hold = async (key: string, ...options: string[]): Promise<Running> => {
  const holder = cli.start(['run', ...options, key, '--', 'sh', '-c', 'echo up; cat'], { stdin: 'open' })
  await holder.waitForOutput(/up/)
  return holder
}
const release = async (holder: Running) => {
  holder.process.stdin?.end()
  assert.equal((await holder.ended).code, 0)
}
const linesOf = (text: string) => text.split('\n').slice(0, -1)

describe('waiting without a terminal', { concurrency: 2 }, () => {
  test('reports the holder, hold time, store and remedy, then the acquisition', async () => {
    const holder = await hold('night', '--label', 'web-1:4711')
    const waiter = cli.start(['run', '--wait', '1h', 'night', '--', 'echo', 'ran'])
    await waiter.waitForOutput(/waiting/)
    await delay(1_200)
    await release(holder)
    const { code, stdout, stderr } = await waiter.ended
    assert.deepEqual([code, stdout], [0, 'ran\n'])
    const [held, got, ...rest] = linesOf(stderr)
    assert.deepEqual(rest, [])
    assert.match(
      held ?? '',
      /^holdfast: "night" is held by web-1:4711 for \d[\dms.]* \(fence \d+\), .* unless .*renewed; waiting up to 1h /,
    )
    assert.ok(held?.includes(`(store: ${cli.db} on ${hostname()}); `) && held.endsWith('holdfast revoke night'), held)
    const [, clock = ''] = / since (\d\d:\d\d:\d\d),/.exec(held ?? '') ?? []
    const [hours = 0, minutes = 0, seconds = 0] = clock.split(':').map(Number)
    const now = new Date()
    const ago = (now.getHours() - hours) * 3_600 + (now.getMinutes() - minutes) * 60 + now.getSeconds() - seconds
    assert.ok((ago + 86_400) % 86_400 < 60, `${clock} is ${ago} s ago`)
    assert.match(got ?? '', /^holdfast: acquired "night" after [\d.]+s$/)
  })

  test('limits how often a new holder is reported', async () => {
    const first = await hold('busy', '--label', 'first')
    const startedAt = performance.now()
    const waiter = cli.start(['run', 'busy', '--', 'true'])
    await waiter.waitForOutput(/held by first .*waiting/)
    cli.sql("UPDATE holdfast_leases SET label = 'second' WHERE name = 'busy'")
    await waiter.waitForOutput(/held by second .*still waiting/)
    assert.ok(performance.now() - startedAt >= 5_000, 'at most one line in five seconds')
    assert.equal(linesOf(waiter.stderr()).length, 2)
    cli.sql("UPDATE holdfast_leases SET label = 'first' WHERE name = 'busy'")
    await release(first)
    assert.equal((await waiter.ended).code, 0)
  })

  test('reports an outage and the recovery', async () => {
    const directory = join(cli.directory, 'store')
    mkdirSync(directory)
    const store = ['--store', `sqlite:${directory}/l.db`]
    const holder = await hold('away', '--ttl', '60s', ...store)
    const waiter = cli.start(['run', ...store, 'away', '--', 'true'])
    await waiter.waitForOutput(/waiting/)
    // Otherwise the holder would detect the outage and release its lease.
    holder.process.kill('SIGSTOP')
    renameSync(directory, `${directory}-away`)
    await waiter.waitForOutput(/l\.db is unavailable \(.+\); still trying to acquire "away"\n/)
    renameSync(`${directory}-away`, directory)
    await waiter.waitForOutput(/l\.db is available again\n/)
    holder.process.kill('SIGCONT')
    holder.process.kill('SIGTERM')
    await holder.ended
    waiter.process.kill('SIGTERM')
    await waiter.ended
  })

  test('key, label and path cannot forge a line or disturb a terminal', async () => {
    const [key, label] = ['a\nholdfast: acquired "a"', 'x\x1b[2Jy\u202e']
    const holder = await hold(key, '--label', label)
    const { code, stderr } = await cli.run(['run', '-n', key, '--', 'true'])
    assert.equal(code, 75)
    assert.match(stderr, ONE_LINE)
    assert.deepEqual(
      [...'\x1b\u202e'].filter((each) => stderr.includes(each)),
      [],
    )
    await release(holder)
  })

  test('--quiet prints only errors', async () => {
    const holder = await hold('quiet')
    const waiter = cli.start(['run', '--quiet', 'quiet', '--', 'echo', 'ran'])
    const log = join(cli.directory, 'quiet.log')
    const interrupted = cli.start(['run', '--json-log', log, '--quiet', 'quiet', '--', 'echo', 'ran'])
    const late = await cli.run(['run', '--quiet', '--wait', '500ms', 'quiet', '--', 'echo', 'ran'])
    assert.equal(late.code, 75)
    assert.match(late.stderr, ONE_LINE)
    await eventually('it waits', () => existsSync(log) && readFileSync(log, 'utf8').includes('waiting'))
    interrupted.process.kill('SIGTERM')
    const { code, stderr } = await interrupted.ended
    assert.deepEqual([code, stderr], [143, ''])
    await release(holder)
    const result = await waiter.ended
    assert.deepEqual([result.code, result.stdout, result.stderr], [0, 'ran\n', ''])
  })
})

test(
  '--no-wait says why it waits for a lease from before a reboot, and then runs the command',
  LINUX_ONLY,
  async () => {
    const path = join(cli.directory, 'rebooted.db')
    const store = ['--store', `sqlite:${path}`]
    assert.equal((await cli.run(['acquire', ...store, '--ttl', '1s', 'backup'])).code, 0)
    withRaw(path, (raw) => raw.exec("UPDATE holdfast_leases SET clock = 'an earlier boot'"))
    await delay(1_100)
    const { code, stdout, stderr } = await cli.run(['run', ...store, '--no-wait', 'backup', '--', 'echo', 'ran'])
    assert.deepEqual([code, stdout], [0, 'ran\n'], stderr)
    assert.match(stderr, /not ready to grant "backup".*before a reboot.*; waiting\n/)
  },
)
