/** Replicas share 30 keys on every kind of store: two start, one joins, and one leaves. */
import assert from 'node:assert/strict'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import { IS_SAMPLE } from '../../support/host/sample.js'
import { aborted, range } from '../../support/swarm-simulation/fleet.js'
import { until } from '../../support/waiting/until.js'
import { SERVERS } from './network-stores.js'

const KEYS = range(30)

async function check(name: string, urls: string[]): Promise<void> {
  await using stack = new AsyncDisposableStack()
  const [replicas, inUse, overlaps] = [[], new Map(), []]
  async function add() {
    const leases = stack.use(await connect(urls.length > 1 ? urls : urls[0], { namespace: name, onWarning() {} }))
    const handle = leases.distribute('t', KEYS, { rebalanceAfterMs: 1_000 }, async (key, lease) => {
      if (inUse.has(key) && !inUse.get(key).isLost) overlaps.push(key)
      const use = { isLost: false }
      inUse.set(key, use)
      await aborted(lease)
      use.isLost = lease.signal.reason.reason !== 'closed'
      await sleep(20)
      if (inUse.get(key) === use) inUse.delete(key)
    })
    replicas.push({ leases, handle })
  }
  const isEven = async () => replicas.every(({ handle }) => handle.heldKeys().length === KEYS.length / replicas.length)
  await Promise.all([add(), add()])
  await until('two replicas share the keys', isEven, 90_000)
  await add()
  await until('the third has its share', isEven, 90_000)
  await replicas.shift().leases.close({ drainMs: 10_000 })
  await until('the others have taken over', isEven, 90_000)
  await Promise.all(replicas.map(({ handle }) => handle.stop()))
  const isFree = async () =>
    !(await Promise.all(KEYS.map((key) => replicas[0].leases.inspect(`t:${key}`)))).some(Boolean)
  await until('the keys are free', isFree, 30_000)
  assert.deepEqual([overlaps, inUse.size], [[], 0])
}

describe('keys are spread evenly, with one owner each', { concurrency: 3 }, () => {
  test('sqlite', async () => {
    using directory = mkdtempDisposableSync(join(tmpdir(), 'holdfast-'))
    await check('sqlite', [`sqlite:${join(directory.path, 'leases.db')}`])
  })
  for (const [kind, start] of Object.entries(SERVERS)) {
    if (IS_SAMPLE && !/^(?:redis|postgres)$/.test(kind)) continue
    test(kind, { concurrency: true }, async (t) => {
      const { servers, stores } = await start()
      t.after(() => Promise.all(servers.map((server) => server.end())))
      await Promise.all(Object.entries(stores).map(([name, urls]) => t.test(name, () => check(name, urls))))
    })
  }
})
