/** Wrappers that know nothing of `Claim.readAhead`, around a store whose grants carry records. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import { memoryServer } from '../../../src/stores/memory.js'

const rename = (ref) => (ref.key ? { ...ref, key: rename(ref.key) } : { ...ref, name: `tenant/${ref.name}` })
const METHODS = ['acquire', 'renew', 'release', 'inspect', 'watch', 'readRecord', 'writeRecord', 'peekRecord']
const mapCalls = (store, change) =>
  Object.fromEntries(METHODS.map((name) => [name, (...args) => store[name](...change(args))]))

const WRAPPERS = {
  'renames keys': (store) => mapCalls(store, ([ref, ...rest]) => [rename(ref), ...rest]),
  'rebuilds the call options': (store) => mapCalls(store, (args) => args.with(-1, { signal: args.at(-1).signal })),
  'encodes values': (store) => ({
    writeRecord: (held, record, call) => store.writeRecord(held, { ...record, value: btoa(record.value) }, call),
    peekRecord: async (key, call) => (await store.peekRecord(key, call)).map(atob),
    readRecord: async (held, call) => ({ kind: 'read', values: (await store.readRecord(held, call)).values.map(atob) }),
  }),
}

for (const [name, wrap] of Object.entries(WRAPPERS))
  test(`slots, pauses and histories work through a wrapper that ${name}`, async () => {
    const store = memoryServer().connect()
    await using leases = createLeases({ ...store, ...wrap(store) }, { onWarning: assert.fail })
    const run = async (slot: string) => (await leases.once('job', { slot }, () => {})).reason ?? 'ran'
    assert.deepEqual([await run('a'), await run('b'), await run('a')], ['ran', 'ran', 'done'])
    await leases.pauseJob('job')
    assert.equal(await run('c'), 'paused')
    assert.equal((await leases.history('job')).runs.length, 2)
  })
