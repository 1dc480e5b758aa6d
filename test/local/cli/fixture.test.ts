/** A process that the fixture leaves behind keeps its test file running until that process exits. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { alive, CliFixture, eventually, isolatedLinuxTest } from '../../support/cli/fixture.js'
import { LINUX_ONLY } from '../../support/host/platform.js'

test('the fixture kills a process that is in the middle of exec', LINUX_ONLY, async (t) => {
  for (let round = 0; round < 50; round++) {
    const cli = new CliFixture()
    const running = cli.spawn('sh', ['-c', 'echo started; exec sleep 300'])
    t.after(() => running.process.kill('SIGKILL'))
    await running.waitForOutput(/started/)
    cli.end()
    await eventually('the process is dead', () => !alive(running.pid))
  }
})

isolatedLinuxTest('the fixture spares the process of another fixture', async (cli) => {
  const running = cli.spawn('sh', ['-c', 'echo started; exec cat'], { stdin: 'open' })
  await running.waitForOutput(/started/)
  const other = new CliFixture()
  other.track(running.pid)
  other.end()
  running.process.stdin.end()
  assert.equal((await running.ended).code, 0)
})
