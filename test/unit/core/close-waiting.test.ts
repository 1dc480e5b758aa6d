/** `close()` names the leases that keep it waiting. In virtual time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '../../../src/index.js'
import { fixture } from '../../support/core/fixture.js'

function setup() {
  const warnings: string[] = []
  const onWarning = ({ code, message }) => warnings.push(`${code} ${message}`)
  return { ...fixture({ ttlMs: 10_000, onWarning }), warnings }
}

for (const [name, take, keys = '"k"'] of [
  ['acquire', (leases) => leases.acquire('k')],
  ['tryAcquire', (leases) => leases.tryAcquire('k')],
  ['acquireAll', (leases) => leases.acquireAll(['k', 'l']), '"k", "l"'],
  ['a large group', (leases) => leases.acquireAll([...'abcdefg']), '"a", "b", "c", "d", "e" and 2 more'],
  ['a permit', (leases) => leases.semaphore('k', { limit: 1 }).acquire(), '"k[^"]*"'],
  ['several permits', (leases) => leases.semaphore('k', { limit: 3 }).acquireMany(2)],
  ['a reader', (leases) => leases.readWrite('k').read.acquire()],
  ['a writer', (leases) => leases.readWrite('k').write.acquire()],
])
  test(`a forgotten release after ${name} causes one warning with its keys`, async () => {
    const { leases, runUntil, advance, warnings, end } = setup()
    await runUntil(take(leases))
    const others = await runUntil(Promise.all([leases.acquire('tidy'), leases.readWrite('neat').read.acquire()]))
    void leases.close()
    await advance(500)
    for (const lease of others) void lease.release()
    await advance(600)
    const expected = new RegExp(`^HOLDFAST_CLOSE_WAITING .* release of ${keys}\\. Call release\\(\\).*$`)
    assert.match(warnings.join('\n'), expected)
    await end()
    assert.equal(warnings.length, 1)
  })

test('work that ignores its signal is named later, with its own remedy', async () => {
  const { leases, advance, warnings, end } = setup()
  void leases.run('k', () => new Promise(() => {}))
  await advance(1)
  void leases.close()
  await advance(4_000)
  assert.deepEqual(warnings, [])
  await end()
  assert.match(warnings.join('\n'), /^HOLDFAST_CLOSE_WAITING .*"k"\. Make the work return.*$/)
})

test('a long drain, and work that cleans up after the abort, stay quiet', async () => {
  const { leases, env, runUntil, advance, warnings, end } = setup()
  const lease = await runUntil(leases.acquire('drained'))
  void sleep(env.clock, 20_000).then(() => lease.release())
  leases.run('aborted', () => sleep(env.clock, 33_000)).catch(() => {})
  await advance(1)
  await runUntil(leases.close({ drainMs: 30_000 }))
  await end()
  assert.deepEqual(warnings, [])
})

for (const [name, take] of Object.entries({
  acquire: (leases) => leases.acquire('k'),
  acquireAll: (leases) => leases.acquireAll(['k', 'l']),
  'a permit': (leases) => leases.semaphore('k', { limit: 1 }).acquire(),
  'a writer': (leases) => leases.readWrite('k').write.acquire(),
}))
  test(`after ${name}, a holder that watches its signal has as long to clean up as work has`, async () => {
    const { leases, runUntil, advance, warnings, end } = setup()
    const { signal } = await runUntil(take(leases))
    void leases.close()
    await advance(4_000)
    assert.deepEqual([signal.aborted, warnings], [true, []])
    await end()
    assert.match(warnings.join('\n'), /^HOLDFAST_CLOSE_WAITING .*"k.*release\(\).*$/)
  })
