/** Runtimes whose monotonic clock starts with each process and thread. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { test } from 'node:test'
import { senderTime } from '../../../src/cli/watchdog/protocol.js'
import { FollowerClock } from '../../../src/connect/thread/worker/follower-clock.js'
import { SharedState } from '../../../src/connect/thread-common/shared-state.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { SuspendMeter } from '../../../src/runtime/system-clock.js'

const ENVIRONMENT = new URL('../../../src/runtime/environment.js', import.meta.url)

function environmentAt(read: () => number, isPrivate: boolean, wall = read) {
  const { clock, random } = systemEnvironment()
  return { random, clock: { now: read, wall, timer: clock.timer }, host: { identity: null, isPrivate, now: read } }
}

test('only the hrtime of Node.js, counting from before its start, is taken for the host clock', () => {
  const hostAfter = (setup: string) => {
    const source = `${setup}; console.log(JSON.stringify((await import("${ENVIRONMENT}")).systemEnvironment().host))`
    return JSON.parse(execFileSync(process.execPath, ['--input-type=module', '-e', source], { encoding: 'utf8' }))
  }
  assert.equal(hostAfter('').isPrivate, undefined)
  for (const setup of [
    'process.hrtime.bigint = () => BigInt(Math.floor(process.uptime() * 1e9))',
    "Object.defineProperty(process, 'release', { value: { name: 'other' } })",
    "process.versions.bun = '1.0.0'",
  ])
    assert.deepEqual(hostAfter(setup), { identity: null, isPrivate: true }, setup)
})

test("I21: the thread follows the application's clock from below, and catches up with a fresh reading", () => {
  for (const [isAppPrivate, isWorkerPrivate] of [
    [true, true],
    [true, false],
    [false, true],
  ]) {
    for (const workerLead of [-5_000, 5_000]) {
      let now = 10_000
      const application = environmentAt(() => now, isAppPrivate)
      const shared = new SharedState()
      const follower = new FollowerClock(
        environmentAt(() => now + workerLead, isWorkerPrivate),
        shared,
      )
      const lagAfter = (ms: number) => {
        shared.publishClock(application)
        now += ms
        return Math.floor(now - follower.now())
      }
      assert.deepEqual([80, 200, 3, 60_000].map(lagAfter), [80, 80, 3, 3])
    }
  }
})

test('the watchdog counts the transit of its orders on the wall clock only if a clock is private', () => {
  const timeOf = (isSenderPrivate: boolean, isOwnPrivate: boolean, wall: number) => {
    const own = environmentAt(
      () => 70,
      isOwnPrivate,
      () => wall,
    )
    return senderTime({ sent: { host: 9_000, wall: 500, isPrivate: isSenderPrivate } }, own)
  }
  assert.equal(timeOf(false, false, 800), 70)
  assert.equal(timeOf(true, false, 800), 9_300)
  assert.equal(timeOf(false, true, 800), 9_300)
  assert.equal(timeOf(true, true, -3_600_000), 9_000)
})

test('an uptime in whole seconds shows a suspend, and does not invent one', () => {
  let [now, slept] = [0, 0]
  const uptime = () => Math.ceil((now + slept + 123) / 1_000) * 1_000
  const meter = new SuspendMeter(uptime, () => now, 1_000)
  for (; now < 60_000; now += 270) meter.sample()
  assert.equal(meter.suspended, 0)
  slept = 30_000
  meter.sample()
  assert.ok(meter.suspended >= slept && meter.suspended <= slept + 2_000, `${meter.suspended}`)
})
