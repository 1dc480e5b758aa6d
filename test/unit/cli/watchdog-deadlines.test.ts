/** The watchdog's program in virtual time, while holdfast is late or silent. Signals are recorded, and never sent. */
import assert from 'node:assert/strict'
import { EventEmitter } from 'node:events'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import net from 'node:net'
import { test } from 'node:test'
import { ProcessTree } from '../../../src/cli/process/tree.js'
import { decodeOrders, encodeOrders } from '../../../src/cli/watchdog/protocol.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { SteppedTime } from '../../support/core/stepped-time.js'

/** For a deadline of 5000, holdfast sends TERM at 3600 and KILL at 4600. The watchdog follows at 3700 and 4650. */
const plan = { graceMs: 1_000, marginMs: 400, lookEveryMs: 500 }
let own: ReturnType<SteppedTime['environment']>
let starts = 0
// The program keeps the first clock that it sees.
systemEnvironment().clock = new Proxy({}, { get: (_, name) => own.clock[name].bind(own.clock) })

const orders = ({ deadline = 5_000, killAt = null, pid = 7, cookie = 'a', sentAt = 0 }) => {
  const root = { pid, started: null, cookie, ownGroup: true, cgroup: null }
  const sent = { host: sentAt, wall: sentAt, isPrivate: false }
  return encodeOrders({ key: 'k', holdfast: 1, root, plan, deadline, killAt, sent })
}

async function startWatchdog(t, isPrivate = false, args: string[] = []) {
  const time = new SteppedTime()
  own = time.environment({ offsetMs: 70_000, isPrivate })
  systemEnvironment().host = own.host
  const log: string[] = []
  const note = (text: string) => void log.push(`${time.now} ${text}`)
  const killed = new Set<number>()
  Object.assign(ProcessTree.prototype, {
    terminate() {
      if (this.root.pid) note(`TERM ${this.root.pid}`)
    },
    kill() {
      if (this.root.pid) note(`KILL ${this.root.pid}`)
      killed.add(this.root.pid)
    },
    scan() {
      return { seen: [], isGone: !this.root.pid || killed.has(this.root.pid) }
    },
  })
  const stdin = Object.assign(new EventEmitter(), { setEncoding: () => stdin })
  const { Socket } = net
  net.Socket = new Proxy(Socket, { construct: () => stdin })
  const on = t.mock.method(process, 'on', () => process)
  t.mock.method(process, 'exit', () => {})
  t.mock.method(fs, 'write', (_fd, bytes, done) => done(null, bytes.length))
  const { writeSync } = fs
  fs.writeSync = (_fd, text) => text.trim().split('\n').forEach(note)
  syncBuiltinESMExports()
  // Only the named imports of ES modules keep the replacements.
  ;[net.Socket, fs.writeSync] = [Socket, writeSync]
  const stderr = Object.getOwnPropertyDescriptor(process, 'stderr')
  process.argv.splice(2, Number.POSITIVE_INFINITY, ...args)
  await import(`../../../src/cli/watchdog-main.js?${starts++}`)
  Object.defineProperty(process, 'stderr', stderr)
  const ignored = on.mock.calls.map((call) => call.arguments[0])
  on.mock.restore()
  const receive = (input) => {
    if (typeof input === 'symbol') return stdin.emit(input.description)
    const text = typeof input === 'string' ? input : orders(input)
    for (const chunk of [text.slice(0, 20), text.slice(20)]) stdin.emit('data', chunk)
  }
  return { time, log, receive, ignored }
}

const [EXIT, BROKEN_PIPE] = [Symbol('end'), Symbol('error')]
const ON_TIME = '3700 acting a, 3700 TERM 7, 4650 KILL 7'

/** What arrives at each time, and what the watchdog does. Orders were sent at time 0, unless they say otherwise. */
const CASES: [string, Record<number, unknown>, string][] = [
  ['one order', { 0: {} }, ON_TIME],
  ['a late order', { 3000: {} }, ON_TIME],
  ['an order that arrives in the grace period', { 4000: {} }, '4000 acting a, 4000 TERM 7, 4650 KILL 7'],
  ['an order that arrives after its deadline', { 5500: {} }, '5500 acting a, 5500 KILL 7'],
  ['a late renewal', { 0: { deadline: 4_000 }, 2600: { sentAt: 1_000 } }, ON_TIME],
  ['a repeated order', { 0: {}, 3000: { sentAt: 2_000 } }, ON_TIME],
  ['a backlog', { 2000: [{ deadline: 1_000 }, {}] }, ON_TIME],
  ['a ping', { 0: {}, 3000: '\n' }, `3000 pong, ${ON_TIME}`],
  ['a renewal after TERM', { 0: {}, 3800: { deadline: 9_000 } }, ON_TIME],
  ['a later time to kill after TERM', { 0: {}, 3800: { killAt: 6_000 } }, ON_TIME],
  ["holdfast's own TERM", { 0: {}, 3650: { killAt: 4_600 } }, '4800 acting a, 4800 KILL 7'],
  ['a late notice of an early termination', { 0: {}, 900: { killAt: 1_000 } }, '1200 acting a, 1200 KILL 7'],
  ['a late process ID', { 0: { pid: null }, 3000: {} }, ON_TIME],
  ['a process ID after the deadline', { 0: { pid: null }, 5500: {} }, '3700 acting a, 5500 KILL 7'],
  ['the end of another command', { 0: [{}, { cookie: 'b', pid: 8 }], 100: 'forget b\n' }, ON_TIME],
  ['a command that ends at once', { 0: [{}, 'forget a\n'] }, ''],
  ['a broken pipe', { 0: {}, 100: BROKEN_PIPE }, '100 KILL 7, 160 KILL 7'],
  ['an exit', { 0: [{}, '\n'], 100: EXIT }, '0 pong, 100 KILL 7, 160 KILL 7, 170 - done'],
  ['an exit after TERM', { 0: {}, 3790: EXIT }, '3700 acting a, 3700 TERM 7, 3800 KILL 7, 3860 KILL 7'],
  ['an exit just after the process ID', { 0: { pid: null }, 100: [{}, EXIT] }, '100 KILL 7, 160 KILL 7'],
]

for (const isPrivate of [false, true]) {
  const clocks = isPrivate ? 'private clock' : 'shared clock'

  for (const [name, inputs, expected] of CASES)
    test(`${clocks}: silence after ${name}`, async (t) => {
      const { time, log, receive } = await startWatchdog(t, isPrivate)
      for (const [at, input] of Object.entries(inputs)) time.at(Number(at), () => [input].flat().forEach(receive))
      await time.advance(10_000)
      assert.equal(log.join(', '), expected)
    })

  test(`${clocks}: a pause while the watchdog reads its clocks does not delay KILL`, async (t) => {
    const { time, log } = await startWatchdog(t, isPrivate)
    const { WatchedCommand } = await import('../../../src/cli/watchdog/watched-command.js')
    const given = decodeOrders(orders({}))
    time.preempting(own, 100, () => new WatchedCommand(given, () => {}).update(given))
    await time.advance(10_000)
    assert.ok(Number(/(\d+) KILL/.exec(log.join())[1]) <= 4_650, log.join())
  })
}

test('a suspend of the host counts towards the deadline', async (t) => {
  const { time, log, receive } = await startWatchdog(t)
  receive({})
  time.at(100, () => own.clock.suspend(3_000))
  await time.advance(10_000)
  assert.equal(log.join(', '), ON_TIME)
})

test('notices that could fill the pipe of a stopped holdfast wait for its next ping, and signals do not', async (t) => {
  const { time, log, receive } = await startWatchdog(t)
  const count = (word: string) => log.filter((line) => line.includes(word)).length
  for (let pid = 1; pid <= 110; pid++) receive({ pid, cookie: `c${pid}`, deadline: 0 })
  await time.advance(0)
  assert.deepEqual(['KILL', 'acting', 'withholding', 'told'].map(count), [110, 100, 1, 0])
  receive('\n')
  await time.advance(0)
  assert.deepEqual([count('acting'), log.at(-1)], [110, '0 told'])
})

test('a watchdog that the backup starts kills at once, and ignores broadcast signals', async (t) => {
  const { time, log, ignored } = await startWatchdog(t, false, ['forget -', orders({})])
  await time.advance(1_000)
  assert.equal(log[0], '0 KILL 7')
  for (const signal of ['SIGHUP', 'SIGINT', 'SIGTERM']) assert.ok(ignored.includes(signal), signal)
})

test("the watchdog notes a command's processes at each renewal, and gives up its group once it is empty", async (t) => {
  const { time, log, receive } = await startWatchdog(t)
  for (const name of ['remember', 'commandEnded']) t.mock.method(ProcessTree.prototype, name, () => log.push(name))
  receive({ deadline: 4_000 })
  time.at(100, () => receive({}))
  await time.advance(10_000)
  assert.equal(log.join(', '), `remember, ${ON_TIME}, commandEnded`)
})
