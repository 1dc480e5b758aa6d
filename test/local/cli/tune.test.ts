import assert from 'node:assert/strict'
import { describe } from 'node:test'
import type { TuneReport } from '../../../src/cli/tune/report.js'
import { alive, isolatedTest, ONE_LINE, pidsIn } from '../../support/cli/fixture.js'

const block = (ms: number) => `Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${ms})`

describe('tune', { concurrency: true }, () => {
  isolatedTest('prints a histogram, says what it could not measure, and releases its lease', async (cli) => {
    const { code, stdout } = await cli.run(['tune', '--duration', '100ms', '--', 'true'])
    assert.equal(code, 0)
    assert.match(stdout, /█.*recommended TTL.*tolerated pause.*failover.*Too few samples.*No Node\.js process/s)
    assert.doesNotMatch((await cli.run(['ls'])).stdout, /tune-trial/)
  })

  isolatedTest('waits for the last pause of a grandchild, ends it, and reports an unmet failover', async (cli) => {
    const script = `console.log('pid', process.pid); gc(); setTimeout(() => ${block(6_500)}); setInterval(() => {}, 99)`
    const command = ['sh', '-c', '"$0" --expose-gc -e "$1"; true', process.execPath, script]
    const args = ['tune', '--json', '--duration', '6s', '--failover', '5s', '--', ...command]
    const { code, stdout, stderr } = await cli.run(args)
    const { pauses, recommended, warnings } = JSON.parse(stdout) as TuneReport
    assert.ok(pauses && pauses.eventLoopMs >= 6_499 && !pauses.unfinished, stdout)
    assert.ok(recommended.toleratedPauseMs > pauses.eventLoopMs)
    assert.match(warnings.join(), /--failover 5s cannot be met/)
    assert.deepEqual([code, pidsIn(stderr).map(alive)], [1, [false]])
  })

  isolatedTest('a signal prints the results so far, including GC pauses', async (cli) => {
    const script = "let turns = 0; setInterval(() => (++turns < 4 ? gc() : console.log('pid', process.pid)), 150)"
    const tune = cli.start(['tune', '--json', '--duration', '1h', '--', process.execPath, '--expose-gc', '-e', script])
    const [, pid] = await tune.waitForOutput(/pid (\d+)/)
    tune.process.kill('SIGINT')
    const { code, stdout } = await tune.ended
    assert.deepEqual([code, JSON.parse(stdout).pauses.gcMs > 0, alive(Number(pid))], [130, true, false])
  })

  isolatedTest('a failed command gets no recommendation, and its background job is ended', async (cli) => {
    const { code, stdout, stderr } = await cli.run(['tune', '--', 'sh', '-c', 'sleep 47 & echo pid $!; exit 3'])
    assert.deepEqual([code, pidsIn(stderr).map(alive)], [1, [false]])
    assert.match(stdout, /exited with code 3, so the measurement is incomplete/)
    assert.doesNotMatch(stdout, /recommended TTL|is enough/)
  })

  isolatedTest('rejects bad input', async (cli) => {
    for (const [args, exitCode, message] of [
      [['--duration', '0s'], 64, /between 1ms and 24h/],
      [['node', 'app.js'], 64, /holdfast tune -- node app\.js/],
      [['--', './missing'], 127, /command not found/],
    ] as const) {
      const { code, stderr } = await cli.run(['tune', ...args])
      assert.equal(code, exitCode)
      for (const pattern of [message, ONE_LINE]) assert.match(stderr, pattern)
    }
  })
})
