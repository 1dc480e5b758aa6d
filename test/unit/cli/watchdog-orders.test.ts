/** What holdfast tells its helpers, in virtual time, while they are late or silent. No process is started. */
import assert from 'node:assert/strict'
import childProcess from 'node:child_process'
import { EventEmitter } from 'node:events'
import { syncBuiltinESMExports } from 'node:module'
import { test } from 'node:test'
import { WatchdogLink } from '../../../src/cli/watchdog/link.js'
import { decodeOrders, senderTime } from '../../../src/cli/watchdog/protocol.js'
import { settling } from '../../support/core/fixture.js'
import { SteppedTime } from '../../support/core/stepped-time.js'

const plan = { graceMs: 1_000, marginMs: 400, lookEveryMs: 500 }
const root = { pid: 7, started: null, cookie: 'a', ownGroup: true, cgroup: null }
/** No real process has such an ID. */
let lastPid = 2 ** 30

class Helper extends EventEmitter {
  readonly pid = ++lastPid
  readonly exitCode = null
  signalCode = null
  text = ''
  readonly #unwritten = []
  readonly stdout = Object.assign(new EventEmitter(), { setEncoding: () => this.stdout })
  readonly stdin = Object.assign(new EventEmitter(), {
    writableLength: 0,
    write: (text: string, done) => {
      this.text += text
      if (done) this.#unwritten.push(done)
    },
  })

  get orders() {
    return decodeOrders(this.text.match(/\d+ \{.*/g).at(-1))
  }

  drain(): void {
    this.stdin.writableLength = 0
    for (const done of this.#unwritten.splice(0)) done()
  }

  say(line: string): void {
    for (const chunk of [line, '\n']) this.stdout.emit('data', chunk)
  }

  kill(): void {
    this.signalCode = 'SIGKILL'
    this.emit('exit', null)
  }
}

/** The lease expires at the true time `lease.end`. `spawning.change` can alter each new helper. */
function supervise(t, isPrivate = false) {
  const time = new SteppedTime()
  const env = time.environment({ offsetMs: 70_000, isPrivate })
  const [watchdogs, backups]: Helper[][] = [[], []]
  const spawning = { change(_: Helper) {} }
  childProcess.spawn = (_, args, options) => {
    const helper = Object.assign(new Helper(), { options })
    spawning.change(helper)
    ;(args[0] === '-c' ? backups : watchdogs).push(helper)
    return helper
  }
  syncBuiltinESMExports()
  const lease = {
    key: 'k',
    held: true,
    end: 9_000,
    pids: [],
    get remainingMs() {
      return this.end - (env.clock.now() - 70_000)
    },
    setLife: async ({ pids }) => Object.assign(lease, { pids }),
  }
  const link = new WatchdogLink(lease, plan, 'a', null, env, () => [])
  link.onActing = t.mock.fn()
  t.after(() => void link.stop())
  const reader = isPrivate ? { ...env, host: { now: () => time.now } } : env
  /** The true time at which a watchdog that reads the last orders now takes the lease to expire. */
  const orderedEnd = () => time.now + watchdogs.at(-1).orders.deadline - senderTime(watchdogs.at(-1).orders, reader)
  return { time, env, lease, link, watchdogs, backups, spawning, orderedEnd }
}

for (const isPrivate of [false, true]) {
  const clocks = isPrivate ? 'private clock' : 'shared clock'

  test(`${clocks}: orders carry the lease's deadline, however late they are read or repeated`, async (t) => {
    const { time, env, lease, link, watchdogs, orderedEnd } = supervise(t, isPrivate)
    const renew = () => Object.assign(lease, { end: lease.end + 500 })
    for (const [name, event, afterMs] of [
      ['start', () => {}, 100],
      ['spawn', () => renew() && link.attach({ root }), 100],
      ['renewal', () => renew() && link.updateDeadline(), 100],
      ['replacement', () => watchdogs[0].kill(), 100],
      ['suspend', () => env.clock.suspend(200), 1_000],
      ['step of the wall clock', () => env.clock.stepWall(-5_000), 1_000],
    ]) {
      event()
      await time.advance(afterMs)
      assert.equal(orderedEnd(), lease.end, name)
    }
  })

  test(`${clocks}: a pause between two readings of the clocks only brings the deadline forward`, (t) => {
    const { time, env, lease, link, orderedEnd } = supervise(t, isPrivate)
    time.preempting(env, 100, () => link.updateDeadline())
    // A private clock needs a second pair of readings.
    assert.equal(orderedEnd(), lease.end - (isPrivate ? 200 : 100))
  })
}

for (const [name, fail, withinMs] of [
  ['the watchdog is silent', () => {}, 3_000],
  ['the watchdog dies', ({ watchdogs }) => watchdogs[0].kill(), 0],
  ['the backup dies', ({ backups }) => backups[0].kill(), 0],
])
  test(`when ${name}, new helpers get the command, and the lease is tied to them`, async (t) => {
    const world = supervise(t)
    const { time, lease, link, watchdogs, backups } = world
    const assertKnown = () => {
      const helpers = [backups.at(-1), watchdogs.at(-1)]
      for (const { orders } of helpers) assert.deepEqual(orders.root, root)
      for (const { options } of helpers) assert.equal(options.detached, true)
      assert.equal(helpers[1].options.stdio[3], helpers[0].stdin)
      assert.match(helpers[0].text, /^0 7 \{/m)
      assert.deepEqual(lease.pids, [process.pid, ...helpers.map(({ pid }) => pid), root.pid])
    }
    link.attach({ root })
    await time.advance(100)
    assertKnown()
    fail(world)
    await time.advance(withinMs)
    assert.deepEqual([watchdogs.length, watchdogs[0].signalCode], [2, 'SIGKILL'])
    assert.match(watchdogs[1].text, /^7 .*\n\n/, 'the first ping follows the orders')
    assertKnown()
  })

test('a watchdog stays until a replacement has started and has all the orders', async (t) => {
  const { time, watchdogs, spawning } = supervise(t)
  spawning.change = (helper) => {
    if (watchdogs.length === 1) helper.pid = undefined
    else helper.stdin.writableLength = 1
  }
  await time.advance(3_500)
  assert.deepEqual([watchdogs.length, watchdogs[0].signalCode], [3, null])
  watchdogs[2].kill()
  await time.advance(1_000)
  watchdogs[2].drain()
  assert.equal(watchdogs[0].signalCode, null)
  watchdogs[3].drain()
  assert.equal(watchdogs[0].signalCode, 'SIGKILL')
})

for (const [who, begin, killAt] of [
  ['holdfast', ({ link }) => link.announceTermination(300), 400],
  ['the watchdog', ({ watchdogs }) => watchdogs[0].say('acting a'), 8_600],
])
  test(`after ${who} has begun a termination, no command starts and a replacement kills on time`, async (t) => {
    const world = supervise(t)
    const { time, link, watchdogs } = world
    await time.advance(100)
    begin(world)
    if (who === 'holdfast') assert.equal(watchdogs[0].orders.killAt, killAt)
    assert.equal(await link.ready(), false)
    watchdogs[0].say('acting a')
    await time.advance(100)
    watchdogs[0].kill()
    await time.advance(0)
    assert.equal(watchdogs[1].orders.killAt, killAt)
  })

for (const helpers of ['watchdogs', 'backups'])
  for (const isRead of [true, false])
    test(`a command starts only if its orders leave for the ${helpers}: ${isRead}`, async (t) => {
      const { time, lease, link, [helpers]: started } = supervise(t)
      started[0].stdin.writableLength = 1
      const ready = settling(link.ready())
      await time.advance(0)
      await time.advance(100)
      assert.equal(ready.state, 'pending')
      if (isRead) started[0].drain()
      else lease.held = false
      await time.advance(100)
      assert.equal(ready.value, isRead)
    })

for (const [reply, notices] of [
  ['acting a\ntold', 1],
  ['acting b\ntold', 0],
  [null, 1],
])
  test(`holdfast waits for withheld notices, and takes silence for one: ${JSON.stringify(reply)}`, async (t) => {
    const { time, link, watchdogs } = supervise(t)
    const reading = settling(link.readNotices())
    watchdogs[0].say('withholding')
    const urgent = settling(link.readNotices(() => true))
    await time.advance(100)
    assert.deepEqual([reading.state, urgent.state], ['pending', 'resolved'])
    if (reply) watchdogs[0].say(reply)
    await time.advance(3_000)
    assert.deepEqual([reading.state, link.onActing.mock.callCount()], ['resolved', notices])
  })

test('commands that come and go leave the helpers, and the orders of the others, in place', (t) => {
  const { env, lease, link, watchdogs, backups } = supervise(t)
  const indexOf = (cookie: string) => {
    const other = new WatchdogLink(lease, plan, cookie, null, env, () => [])
    t.after(() => void other.stop())
    return Number.parseInt(backups[0].text.trimEnd().split('\n').at(-1), 10)
  }
  assert.equal(indexOf('b'), 1)
  void link.stop()
  assert.deepEqual([indexOf('c'), indexOf('d'), watchdogs[0].signalCode], [0, 2, null])
})
