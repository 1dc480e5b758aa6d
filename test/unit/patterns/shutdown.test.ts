import assert from 'node:assert/strict'
import { EventEmitter, once } from 'node:events'
import test from 'node:test'
import { type LeaseWarning, sleep } from '../../../src/index.js'
import { fixture, onFixture } from '../../support/core/fixture.js'

const CLOSED = { code: 'ERR_LEASE_CLOSED' }
const mustNotRun = () => assert.fail('the work ran')

onFixture('stopped waits for the release, even in a listener that the leader calls', async (f) => {
  const events = new EventEmitter()
  const log: unknown[] = []
  const election = f.leases.elect('k', async () => {
    events.emit('fatal')
    await sleep(f.env.clock, 3_000)
    log.push('returned')
  })
  events.on('fatal', async () => {
    await election.stop()
    await election.stopped
    log.push(f.ownerOf('k'))
  })
  await f.advance(4_000)
  assert.deepEqual(log, ['returned', null])
})

onFixture('stopped outlasts a resignation, and follows the signal and close()', async (f) => {
  const stopped: string[] = []
  const controller = new AbortController()
  const elect = (key: string, signal?: AbortSignal) => {
    const election = f.leases.elect(key, { signal }, (lease) => once(lease.signal, 'abort'))
    void election.stopped.then(() => stopped.push(`${key} ${f.ownerOf(key)}`))
    return election
  }
  elect('aborted', AbortSignal.abort())
  elect('signal', controller.signal)
  const election = elect('closed')
  await f.advance(100)
  await f.runUntil(election.resign())
  await f.advance(1_000)
  controller.abort()
  await f.advance(100)
  assert.deepEqual(stopped, ['aborted null', 'signal null'])
  await f.runUntil(f.leases.close())
  await f.advance(1)
  assert.equal(stopped[2], 'closed null')
})

test('of leaders that return, release or wait for themselves, only one that is held up gets a warning', async () => {
  const warnings: LeaseWarning[] = []
  const f = fixture({ onWarning: (warning) => void warnings.push(warning) })
  f.leases.elect('returns', () => {})
  f.leases.elect('releases', (lease) => void lease.release())
  const resigning = f.leases.elect('resigns', () => resigning.resign())
  const waiting = f.leases.elect('waits', () => waiting.stopped)
  await f.advance(100)
  void waiting.stop()
  await f.advance(20_000)
  assert.deepEqual([warnings.map(({ code }) => code), f.ownerOf('waits')], [['HOLDFAST_ELECTION_DRAIN'], null])
  assert.match(warnings[0].message, /"waits" was still running/)
  await f.end()
})

for (const acceptCalls of [true, false]) {
  onFixture(`the work of run() locks accounts in turn during a drain, acceptCalls ${acceptCalls}`, async (f) => {
    const { leases } = f
    const done: number[] = []
    let closed: Promise<void> | undefined
    const job = leases.run('job', async () => {
      for (let n = 0; n < 10; n++) {
        await leases.run(`account ${n}`, () => sleep(f.env.clock, 500))
        if (done.push(n) === 3) closed = leases.close({ drainMs: 25_000, acceptCalls })
      }
      await leases.runAll(['a', 'b'], () => leases.semaphore('pool', { limit: 2 }).run(() => {}))
    })
    await f.runUntil(acceptCalls ? job : assert.rejects(job, { ...CLOSED, message: /acceptCalls: true/ }))
    await f.runUntil(closed, 100)
    assert.deepEqual([done.length, f.ownerOf('job')], [acceptCalls ? 10 : 3, null])
  })
}

onFixture('acceptCalls starts no slot or term, and ends with the work that was running', async (f) => {
  const { leases, others } = f
  const running = await leases.acquire('running')
  const [busy] = [await others.acquire('busy'), await others.acquire('never')]
  const pendingSlot = assert.rejects(leases.once('busy', { slot: 'a', waitMs: 60_000 }, mustNotRun), CLOSED)
  const election = leases.elect('busy', { onError: (error) => errors.push(error) }, mustNotRun)
  const errors: unknown[] = []
  const pending = leases.acquire('busy')
  const starved = assert.rejects(leases.acquire('never'), CLOSED)
  await f.advance(100)
  const closed = leases.close({ drainMs: 25_000, acceptCalls: true })
  await assert.rejects(leases.once('free', { slot: 'a' }, mustNotRun), { ...CLOSED, message: /no new slot/ })
  assert.throws(() => leases.elect('free', mustNotRun), CLOSED)
  await busy.release()
  const [late] = await f.runUntil(Promise.all([pending, pendingSlot, election.stopped]))
  await running.release()
  await f.runUntil(starved, 100)
  await assert.rejects(leases.acquire('free'), CLOSED)
  await f.advance(20_000)
  assert.deepEqual([late.held, errors], [true, []])
  await f.advance(5_000)
  assert.equal(late.signal.reason?.reason, 'closed')
  await f.runUntil(closed)
})

for (const [options, message] of [
  [{ drainMs: -1 }, RangeError],
  [{ acceptCalls: true }, /requires drainMs/],
  [{ drainMs: 1, acceptCalls: 'yes' }, /must be true or false/],
])
  onFixture(`close(${JSON.stringify(options)}) closes, and then rejects`, async ({ leases }) => {
    await assert.rejects(leases.close(options), message)
    await assert.rejects(leases.run('k', mustNotRun), CLOSED)
  })
