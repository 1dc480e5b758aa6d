/** A command does not outlive its lease when holdfast is killed, stopped or blocked. */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { describe, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { readProcess } from '../../../src/cli/process/processes.js'
import { WATCHDOG_PROGRAM } from '../../../src/cli/programs.js'
import { encodeOrders, PING, PONG } from '../../../src/cli/watchdog/protocol.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import {
  alive,
  cliFixture,
  eventually,
  isolatedTest,
  PROCESS_TREE,
  pidsIn,
  START_MS,
} from '../../support/cli/fixture.js'
import {
  assertNoOverlap,
  failingLocks,
  findHelpers,
  killHelper,
  LOSSES,
  type Loss,
  runRound,
  waitForHelper,
  waitForRegistration,
} from '../../support/cli/run-losses.js'

const cli = cliFixture()

/** Gives a 250 ms margin between KILL and the deadline, to tolerate a busy machine. */
const TTL = '5s'

/** The expected exit code of holdfast for each fault. */
const CODES = {
  hang: null,
  error: 76,
  revoke: 76,
  stop: 76,
  kill: null,
  watchdog: null,
  both: null,
  backup: null,
}

describe('I16, B208, B210: the process tree is dead before the next command starts', { concurrency: 3 }, () => {
  for (const [loss, what] of Object.entries(LOSSES) as [Loss, string][]) {
    if (loss.startsWith('all')) continue
    isolatedTest(what, async (cli) => {
      const seen = await runRound(cli, loss, TTL, 50)
      assertNoOverlap(loss, seen)
      assert.equal(seen.code, CODES[loss], seen.stderr)
    })
  }

  isolatedTest('control: killing holdfast and both watchdogs causes an overlap, which is detected', async (cli) => {
    const seen = await runRound(cli, 'all', TTL, 50)
    assert.throws(() => assertNoOverlap('all', seen), /command \(running\).+could still work/)
  })

  isolatedTest('control: a process tree that is stopped but never killed is detected', async (cli) => {
    const seen = await runRound(cli, 'all-stopped', TTL, 50)
    assert.throws(() => assertNoOverlap('all-stopped', seen), /command \(stopped\).+could still work/)
  })
})

test('one renewal that takes a third of the TTL does not stop the command', async () => {
  const fault = join(cli.directory, 'slow')
  const env = { LD_PRELOAD: failingLocks(cli), FAILING_LOCKS: fault }
  const args = ['run', '--ttl', '9s', '--grace', '0s', 'slow', '--', 'sh', '-c', 'echo up; cat; echo done']
  const runner = cli.start(args, { env, stdin: 'open' })
  await runner.waitForOutput(/up/)
  await waitForRegistration(cli, runner.pid)
  writeFileSync(fault, 'slow 3000')
  await eventually('the delay is injected', () => !existsSync(fault))
  // Outlast the deadline that the slow renewal replaces.
  await delay(6_500)
  runner.process.stdin?.end()
  const { code, stdout, stderr } = await runner.ended
  assert.deepEqual([code, stdout], [0, 'up\ndone\n'], stderr)
  assert.doesNotMatch(stderr, /TERM|KILL/)
})

/** Polls the flags of stderr continuously and reports how often it was non-blocking. */
const SAMPLER = `
import fcntl, os, select
seen = samples = 0
print('up', flush=True)
while not select.select([0], [], [], 0)[0] or samples < 100:
    samples += 1
    if fcntl.fcntl(2, fcntl.F_GETFL) & os.O_NONBLOCK:
        seen += 1
print('not blocking in', seen, 'of', samples, 'samples', flush=True)
`

test("replacing a helper process keeps the command's stderr blocking", async () => {
  const runner = cli.start(['run', 'sampled', '--', 'python3', '-c', SAMPLER], { stdin: 'open' })
  await runner.waitForOutput(/up/)
  for (const name of ['watchdog', 'backup', 'watchdog'] as const) await killHelper(runner.pid, name)
  await waitForHelper(runner.pid, 'watchdog')
  runner.process.stdin?.end()
  assert.match((await runner.ended).stdout, /not blocking in 0 of \d{3,} samples/)
})

test('a watchdog that is stopped is replaced', async () => {
  const runner = cli.start(['run', '--ttl', '4s', 'stopped', '--', 'sh', '-c', PROCESS_TREE])
  await eventually('the process tree has started', () => pidsIn(runner.stdout()).length === 4, START_MS)
  const first = await waitForHelper(runner.pid, 'watchdog')
  process.kill(first, 'SIGSTOP')
  await eventually('the watchdog is replaced', () => !alive(first) && findHelpers(runner.pid).watchdog > 0, 20_000)
  runner.process.kill('SIGKILL')
  await eventually('all processes are dead', () => !pidsIn(runner.stdout()).some(alive))
  await runner.ended
})

test('a watchdog that starts slowly obeys the latest of its queued orders, and ignores signals', async () => {
  const command = cli.spawn('sleep', ['300'])
  const started = readProcess(command.pid)?.started ?? null
  const now = systemEnvironment().host.now()
  const ordersUntil = (deadline: number) =>
    encodeOrders({
      key: 'slow start',
      holdfast: process.pid,
      root: { pid: command.pid, started, cookie: 'slow-start', ownGroup: false, cgroup: null },
      plan: { graceMs: 1_000, marginMs: 250, lookEveryMs: 100 },
      deadline,
      killAt: null,
      sent: { host: now, wall: Date.now(), isPrivate: false },
    })
  const watchdog = spawn(process.execPath, [fileURLToPath(WATCHDOG_PROGRAM)], {
    stdio: ['pipe', 'pipe', 'ignore', 'ignore'],
  })
  cli.track(watchdog.pid)
  const replies = createInterface(watchdog.stdout)[Symbol.asyncIterator]()
  watchdog.stdin.write(ordersUntil(now - 1) + ordersUntil(now + 60_000) + PING)
  const first = await replies.next()
  // A service manager or a hangup sends these to every process.
  for (const signal of ['SIGHUP', 'SIGINT', 'SIGQUIT', 'SIGTERM', 'SIGUSR2'] as const) watchdog.kill(signal)
  watchdog.stdin.write(ordersUntil(now + 60_000) + PING)
  assert.deepEqual([first.value, (await replies.next()).value], [PONG, PONG])
  assert.ok(alive(command.pid))
  watchdog.stdin.end()
  await eventually('the command is dead', () => !alive(command.pid))
})

test('the watchdog prints a message only when it has to act', async () => {
  const { stderr } = await cli.run(['run', 'quiet', '--', 'sleep', '0.3'])
  assert.equal(stderr, '')
  const runner = cli.start(['run', 'killed', '--', 'sh', '-c', PROCESS_TREE])
  await eventually('the process tree has started', () => pidsIn(runner.stdout()).length === 4, START_MS)
  await waitForHelper(runner.pid, 'watchdog')
  runner.process.kill('SIGKILL')
  assert.match(
    (await runner.ended).stderr,
    /^holdfast: holdfast \(pid \d+\) exited unexpectedly; sent SIGKILL to its command[^\n]+\n$/,
  )
})
