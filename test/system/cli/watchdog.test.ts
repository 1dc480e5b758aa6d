/** A command never outlives its lease, whatever becomes of holdfast. */
import assert from 'node:assert/strict'
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { alive, cliFixture, eventually, FAMILY, isolatedTest, pidsIn, START_MS } from '../../support/cli/fixture.js'
import {
  companion,
  companions,
  failingLocks,
  judge,
  killCompanion,
  LOSSES,
  type Loss,
  registered,
  round,
} from '../../support/cli/run-losses.js'

const cli = cliFixture()

/** KILL comes a twentieth of it before the deadline: so late may a busy machine be. */
const TTL = '5s'

/** What holdfast itself ends with. */
const CODES: Record<Loss, number | null> = {
  hang: null,
  error: 76,
  revoke: 76,
  stop: 76,
  kill: null,
  watchdog: null,
  both: null,
  sentinel: null,
  all: null,
}

describe('B208, B210: the whole family is dead before the next command starts', { concurrency: 3 }, () => {
  for (const [loss, what] of Object.entries(LOSSES) as [Loss, string][]) {
    if (loss === 'all') continue
    isolatedTest(what, async (cli) => {
      const seen = await round(cli, loss, TTL, 50)
      judge(loss, seen)
      assert.equal(seen.code, CODES[loss], seen.stderr)
    })
  }

  isolatedTest('control: with all three gone nobody ends the command, and the judge notices', async (cli) => {
    const seen = await round(cli, 'all', TTL, 50)
    assert.throws(() => judge('all', seen), /command.+still ran/)
  })
})

test('one renewal that takes a third of the TTL does not stop the command', async () => {
  const fault = join(cli.folder, 'slow')
  const env = { LD_PRELOAD: failingLocks(cli), FAILING_LOCKS: fault }
  const args = ['run', '--ttl', '6s', '--grace', '0s', 'slow', '--', 'sh', '-c', 'echo up; sleep 6.5; echo done']
  const runner = cli.start(args, { env })
  await runner.saw(/up/)
  await registered(cli, runner.pid)
  writeFileSync(fault, 'slow 2000')
  const { code, stdout, stderr } = await runner.ended
  assert.ok(!existsSync(fault), 'the delay was injected')
  assert.deepEqual([code, stdout], [0, 'up\ndone\n'], stderr)
  assert.doesNotMatch(stderr, /TERM|KILL/)
})

/** Looks at the flags of its stderr without a pause, and says at its end how often it did not block. */
const SAMPLER = `
import fcntl, os, select
seen = looks = 0
print('up', flush=True)
while not select.select([0], [], [], 0)[0] or looks < 100:
    looks += 1
    if fcntl.fcntl(2, fcntl.F_GETFL) & os.O_NONBLOCK:
        seen += 1
print('not blocking in', seen, 'of', looks, 'looks', flush=True)
`

test('the death of a companion leaves the stderr of the command as it is', async () => {
  const runner = cli.start(['run', 'sampled', '--', 'python3', '-c', SAMPLER], { stdin: 'open' })
  await runner.saw(/up/)
  for (const name of ['watchdog', 'sentinel', 'watchdog'] as const) await killCompanion(runner.pid, name)
  await companion(runner.pid, 'watchdog')
  runner.process.stdin?.end()
  assert.match((await runner.ended).stdout, /not blocking in 0 of \d{3,} looks/)
})

test('a watchdog that is stopped is replaced', async () => {
  const runner = cli.start(['run', '--ttl', '4s', 'stopped', '--', 'sh', '-c', FAMILY])
  await eventually('the family is there', () => pidsIn(runner.stdout()).length === 4, START_MS)
  const first = await companion(runner.pid, 'watchdog')
  process.kill(first, 'SIGSTOP')
  await eventually('another is there', () => !alive(first) && companions(runner.pid).watchdog > 0, 20_000)
  runner.process.kill('SIGKILL')
  await eventually('all of it is dead', () => !pidsIn(runner.stdout()).some(alive))
  await runner.ended
})

test('the watchdog has its own say, on stderr, and not of whoever ended well', async () => {
  const { stderr } = await cli.run(['run', 'quiet', '--', 'sleep', '0.3'])
  assert.equal(stderr, '')
  const runner = cli.start(['run', 'killed', '--', 'sh', '-c', FAMILY])
  await eventually('the family is there', () => pidsIn(runner.stdout()).length === 4, START_MS)
  await companion(runner.pid, 'watchdog')
  runner.process.kill('SIGKILL')
  assert.match(
    (await runner.ended).stderr,
    /^holdfast: holdfast \(pid \d+\) is gone: KILL was sent to its command[^\n]+\n$/,
  )
})
