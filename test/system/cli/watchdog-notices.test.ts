/** The watchdog terminates more commands than it can name to a holdfast that does not read. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test } from 'node:test'
import { EXIT } from '../../../src/cli/exit.js'
import { superviseCommand } from '../../../src/cli/run/supervise.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { alive, eventually } from '../../support/cli/fixture.js'
import { waitForHelper } from '../../support/cli/run-losses.js'

const COUNT = 110
/** Only the watchdog sees the deadline approach, as if holdfast found a renewal's reply when it resumed. */
const SKEW_MS = 35_000
const ignore = () => {}

for (const isKilled of [false, true])
  test(`no termination counts as a normal exit if the watchdog then ${isKilled ? 'dies' : 'lives'}`, async () => {
    const pids = []
    const environment = systemEnvironment()
    const supervise = (index: number) => {
      const { signal } = new AbortController()
      const release = async () => 'released'
      const lease = { key: `k${index}`, held: true, remainingMs: 60_000, signal, release, setLife: async () => {} }
      return superviseCommand({
        mode: 'cron',
        lease,
        progress: { renewalError: null },
        command: ['sleep', '100'],
        cgroup: null,
        plan: { graceMs: 20_000, marginMs: 500, lookEveryMs: 5_000 },
        signals: {
          interrupted: signal,
          cancelled: signal,
          stopping: signal,
          drained: signal,
          forwardTo: () => ignore,
          reloadedAt: ignore,
        },
        report: new Proxy({}, { get: (_, name) => (name === 'started' ? (pid) => pids.push(pid) : ignore) }),
        environment: { ...environment, host: { now: () => environment.host.now() - SKEW_MS } },
        carriers: () => [],
        say: ignore,
      })
    }
    const runs = Array.from({ length: COUNT }, (_, index) => supervise(index))
    await eventually('all commands run', () => pids.length === COUNT)
    const watchdog = await waitForHelper(process.pid, 'watchdog')
    await new Promise((resolve) => setTimeout(resolve, 500))
    for (let tries = 0; pids.some(alive) && tries < 100; tries++) spawnSync('sleep', ['0.2'])
    assert.deepEqual(pids.filter(alive), [])
    process.kill(watchdog, isKilled ? 'SIGKILL' : 'SIGSTOP')
    const resume = setTimeout(() => isKilled || process.kill(watchdog, 'SIGCONT'), 300)
    const codes = await Promise.all(runs)
    clearTimeout(resume)
    assert.deepEqual([...new Set(codes)], [EXIT.lost])
  })
