import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { table } from '../../../src/cli/output/layout.js'
import { createLeases, sleep } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { Steps } from '../../../src/util/steps.js'

const holding = (key: string) => ({ namespace: 'default', key, fence: 1n, state: 'held' })

async function keysOf(items): Promise<string[]> {
  const keys = []
  for await (const { key } of items) keys.push(key)
  return keys
}

/** Lists a quorum whose members read pages of 60 ms, and then yield their keys or hang. */
async function listQuorum(members: { pages: number; keys?: string[] }[]) {
  const environment = virtualEnvironment('listing')
  const { clock } = environment
  const stores = members.map(({ pages, keys }) => ({
    ...memoryStore({ environment }),
    async *list(_namespace, _prefix, call) {
      for (let page = 0; page < pages; page++) await sleep(clock, 60).then(() => call.reportProgress())
      if (!keys) await sleep(clock, 1e9, { signal: call.signal })
      yield* (keys ?? []).map(holding)
    },
  }))
  const leases = createLeases(quorumStore(stores, { environment, allowLocalMembers: true }), {
    environment,
    onWarning() {},
  })
  const startedAt = clock.now()
  const keys = await environment.runUntil(keysOf(leases.list()), 1e6)
  return { keys, ms: clock.now() - startedAt }
}

test('a quorum waits for a slow member that reports its pages, but not for a silent one', async () => {
  const fast = [
    { pages: 300, keys: ['a', 'b'] },
    { pages: 300, keys: ['a'] },
  ]
  const slow = await listQuorum([...fast, { pages: 400, keys: ['b'] }])
  assert.deepEqual(slow.keys, ['a', 'b'])
  assert.ok(slow.ms >= 24_000)
  const silent = await listQuorum([...fast, { pages: 5 }])
  assert.equal(silent.keys[0], 'a')
  assert.ok(silent.ms < 19_500)
  await assert.rejects(listQuorum([fast[0], { pages: 5 }, { pages: 5 }]), { code: 'ERR_LEASE_UNAVAILABLE' })
})

test('the event loop gets turns while a store yields what it has in memory', async () => {
  let hasTurned = false
  async function* list() {
    setImmediate(() => {
      hasTurned = true
    })
    for (let n = 0; n < 200_000 && !hasTurned; n++) yield holding(`${n}`)
  }
  await using leases = createLeases({ ...memoryStore(), list })
  assert.ok((await keysOf(leases.list())).length < 200_000)
})

test('a sort in steps has the usual result, and reports its pauses', async () => {
  const items = Array.from({ length: 10_001 }, (_, n) => `${(n * 7_919) % 5_000}`)
  let [now, pauses] = [0, 0]
  const steps = new Steps({ reportProgress: () => pauses++ }, { now: () => (now += 10) })
  assert.deepEqual(await steps.sort(items, (item) => item), items.toSorted())
  assert.ok(pauses > 4)
})

test('a table can have more rows than a call can have arguments', () => {
  assert.equal(table([{ head: 'K' }], Array(130_000).fill(['k'])).length, 2 * 130_001)
})
