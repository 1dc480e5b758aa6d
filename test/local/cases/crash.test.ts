import assert from 'node:assert/strict'
import test from 'node:test'
import { LeaseLostError } from '../../../src/index.js'
import { fixture, onFixture, settling } from '../../support/core/fixture.js'
import { runChild } from '../../support/processes/child.js'
import { readShipped } from '../../support/repository/shipped.js'

const DROPPED = new URL('../../support/children/dropped.js', import.meta.url)

onFixture('B024: an excessive TTL is rejected before the store is called', async (here) => {
  await assert.rejects(here.leases.acquire('k', { ttlMs: 1e19 }), {
    name: 'RangeError',
    message: /^ttlMs must be .* but got 1e?\d+/,
  })
  assert.equal(here.store.count('acquire'), 0)
})

test('B024: the only unhandled rejections are those of promises that the caller ignores', async () => {
  const [dropped, loss] = await Promise.all([runChild(DROPPED, ['acquire']), runChild(DROPPED, ['loss'])])
  assert.deepEqual([dropped.code, dropped.stderr, dropped.stdout], [0, '', '["ERR_LEASE_HELD"]\n'])
  assert.deepEqual([loss.code, loss.stderr, loss.stdout], [0, '', '[]\n'])
})

test('B029: library code never exits the process or writes to the console', () => {
  const library = readShipped().filter(({ path }) => !/^(?:src\/cli|lab\/cli|lab\/torture)\//.test(path))
  assert.ok(library.length > 20)
  // Examples in doc comments may use the console.
  const codeOf = (text: string) => text.replace(/^ *\/\*\*.*?\*\//gms, '')
  // In a worker, process.exit() ends only that thread.
  const offenders = library.filter(({ text }) =>
    /(?<!&& !isMainThread\) )process\.(exit\b|abort\b|kill\(process\.pid)|console\./.test(codeOf(text)),
  )
  assert.deepEqual(
    offenders.map(({ path }) => path),
    [],
  )
})

onFixture('B029: a lease survives an outage that ends before its deadline', async (here) => {
  const lease = await here.runUntil(here.leases.acquire('k'))
  here.store.fail('unknown')
  await here.advance(800)
  here.store.heal()
  await here.advance(5000)
  assert.equal(lease.held, true)
})

onFixture('B095: a consumer loop continues after losing its lease in one iteration', async (here) => {
  const results: string[] = []
  const consumer = async () => {
    for (let i = 0; i < 20; i++) {
      const work = here.leases.run('job', async () => {
        if (i === 7) await here.others.revoke('job', { force: true })
        return `done ${i}`
      })
      results.push(await work.catch((error) => (error instanceof LeaseLostError ? `lost ${i}` : assert.fail(error))))
    }
  }
  await here.runUntil(consumer())
  assert.deepEqual(
    results,
    Array.from({ length: 20 }, (_, i) => (i === 7 ? 'lost 7' : `done ${i}`)),
  )
})

onFixture('B113: after a one-minute outage, the holder has lost its lease and the waiter acquires it', async (here) => {
  const holder = await here.runUntil(here.leases.acquire('k'))
  const waiting = settling(here.leases.acquire('k'))
  const bystander = await here.runUntil(here.others.acquire('other'))
  await here.advance(100)
  here.store.fail('unknown')
  await here.advance(60_000)
  assert.deepEqual([holder.held, waiting.state, bystander.held], [false, 'pending', true])
  here.store.heal()
  await here.advance(2000)
  assert.equal(waiting.state, 'resolved')
  await here.advance(10_000)
  assert.equal(waiting.value?.held, true)
})

onFixture('B149: a blocked event loop aborts the signal without an uncaught exception', async (here) => {
  const lease = await here.runUntil(here.leases.acquire('k'))
  here.env.clock.block(5000)
  await here.advance(100)
  assert.deepEqual([lease.signal.aborted, lease.held, lease.signal.reason.reason], [true, false, 'expired'])
  assert.equal(await here.runUntil(lease.release()), 'lost')
  assert.ok(await here.runUntil(here.leases.tryAcquire('k')), 'the key must be available again')
})

test('B149: a holder whose event loop was blocked does not affect its successor', async () => {
  const here = fixture()
  const lease = await here.runUntil(here.leases.acquire('k'))
  const next = here.others.acquire('k')
  here.env.clock.block(5000)
  const taken = await here.runUntil(next)
  assert.deepEqual([lease.held, taken.held], [false, true])
  assert.equal(await here.runUntil(lease.release()), 'lost')
  await here.advance(5000)
  assert.deepEqual([taken.held, here.ownerOf('k')], [true, taken.owner])
  await here.end()
})
