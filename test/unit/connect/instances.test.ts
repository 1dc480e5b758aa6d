/** The instances that `connect()` returns. Stores connect on first use, so no test here needs a server. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { connect } from '../../../src/connect/index.js'
import { exposeGc } from '../../support/checks/expose-gc.js'

const URL = 'redis://app:s3cret@127.0.0.1:1'

function setup(namespace: string) {
  const warnings: string[] = []
  const onWarning = ({ code, message }) => void warnings.push(`${code} ${message}`)
  const open = (options = {}, url = URL) => connect(url, { namespace, onWarning, ...options })
  return { warnings, open }
}

test('the twentieth unclosed instance gets the only warning, which has no password', async () => {
  const { warnings, open } = setup('leak')
  for (let i = 0; i < 19; i++) await open()
  assert.deepEqual(warnings, [])
  await (await open()).close()
  assert.match(warnings.join(), /^HOLDFAST_MANY_INSTANCES .* 20 instances .* Call connect\(\) once/)
  assert.doesNotMatch(warnings.join(), /s3cret/)
  for (let i = 0; i < 30; i++) await open()
  assert.equal(warnings.length, 1)
})

test('an unclosed instance can be garbage-collected, and still counts', async () => {
  const { warnings, open } = setup('collected')
  const instances = []
  for (let i = 0; i < 19; i++) instances.push(new WeakRef(await open()))
  await setImmediate()
  exposeGc()()
  assert.equal(instances[0].deref(), undefined)
  await open()
  assert.equal(warnings.length, 1)
})

test('closed instances, failed calls, other URLs and other namespaces do not count', async () => {
  const { warnings, open } = setup('correct')
  for (let i = 0; i < 25; i++) {
    await (await open()).close()
    await assert.rejects(open({ ttlMs: -1 }), RangeError)
    await open({ namespace: `tenant-${i}` })
    await open({}, `${URL}?prefix=tenant-${i}`)
  }
  assert.deepEqual(warnings, [])
})

test('where connections end with their request, connecting in each one gets no warning', async () => {
  const { warnings, open } = setup('workers')
  const environment = virtualEnvironment(1)
  Object.assign(environment.clock, { belongsToOtherRequest: () => false })
  for (let i = 0; i < 25; i++) await open({ environment })
  assert.deepEqual(warnings, [])
})

test('messages name connect() instead of createLeases()', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-'))
  t.after(() => rmSync(directory, { recursive: true, force: true }))
  const url = `sqlite:${join(directory, 'leases.db')}`
  await assert.rejects(connect(url, { ttl: 1 } as never), { message: /^connect: unknown option "ttl"/ })
  await using leases = await connect(url, { ttlMs: 60_000 })
  const nested = leases.run('k', () => leases.run('k', { waitMs: 0 }, () => {}))
  await assert.rejects(nested, { message: /another call in this process holds the key.* in connect\(\)$/ })
})
