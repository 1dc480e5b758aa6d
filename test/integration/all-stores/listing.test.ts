/** Listings of many pages, and the filters that keep a store from reading the rest. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { openMembers } from '../../../src/connect/open.js'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import { historyFilter, ownerOf } from '../../../src/jobs/history/format.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { call } from '../../support/checks/job-records.js'
import { IS_SAMPLE } from '../../support/host/sample.js'
import { BULK_SERVERS } from '../../support/servers/bulk.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { until } from '../../support/waiting/until.js'

const CALL_TIMEOUT_MS = 1_300
/** The leases and histories that make a listing of the leases take at least 23 round trips. */
const MANY_PAGES = {
  redis: [1_100, 95_000],
  quorum: [1_100, 95_000],
  'postgres-table': [12_000, 600],
  'mysql-table': [6_000, 600],
  mongodb: [12_000, 600],
}
const FEW_PAGES = { sqlite: [1_100, 1_100], etcd: [1_100, 1_100], dynamodb: [100, 1_500] }
/** Has the special characters of patterns, JSON and URLs. */
const PREFIX = 'a*[.%_"\\/é😀'

const target = (urls) => (urls.length > 1 ? urls : urls[0])

async function keysOf(items): Promise<string[]> {
  const keys = []
  for await (const { key } of items) keys.push(key)
  return keys
}

async function checkFilters(server, name: string): Promise<void> {
  await using leases = await connect(target(server.urls), { callTimeoutMs: 5_000, waitForStore: true, onWarning() {} })
  // The record of the long key is named after a hash.
  const keys = [`${PREFIX} short`, `${PREFIX} ${'x'.repeat(1_000)}`]
  for (const key of keys) await leases.once(key, { slot: 'a', waitMs: 30_000 }, () => {})
  assert.deepEqual(await keysOf(leases.jobs(PREFIX)), keys)
  await using _lease = await leases.acquire(keys[0], { waitMs: 30_000 })
  if (name !== 'mysql') assert.ok((await keysOf(leases.list(PREFIX))).includes(keys[0]))

  const store = await openMembers(server.urls.map(parseStoreUrl), { trustRestart: false }, { memberTimeoutMs: 20_000 })
  const read = new Set()
  try {
    for await (const value of store.listRecords(historyFilter('default', 'hook-599'), call))
      read.add(ownerOf(value).key)
  } finally {
    await store.close()
  }
  assert.ok(read.has('hook-599'))
  assert.deepEqual(
    [...read].filter((key) => !key.startsWith('hook-599') && key !== keys[1]),
    [],
  )
}

async function checkDistant(t, server, expected: string[], options = {}): Promise<void> {
  const proxies = await Promise.all(server.urls.map((url) => tcpProxy({ port: portOf(url), latencyMs: 60 })))
  t.after(() => Promise.all(proxies.map((proxy) => proxy.close())))
  const urls = server.urls.map((url, n) => withPort(url, proxies[n].port))
  await using leases = await connect(target(urls), { callTimeoutMs: CALL_TIMEOUT_MS, onWarning() {}, ...options })
  await until('a connection', () => leases.inspect('order-0').then(Boolean, () => false))
  const startedAt = performance.now()
  const listing = leases.list('order-')
  const first = await listing.next()
  assert.ok(performance.now() - startedAt > CALL_TIMEOUT_MS, 'the listing must outlast the timeout')
  assert.deepEqual([first.value.key, ...(await keysOf(listing))], expected)
}

describe('a listing reads only the matches, and has a timeout for each page', () => {
  for (const [name, start] of Object.entries(BULK_SERVERS)) {
    if (IS_SAMPLE && name !== 'redis') continue
    test(name, async (t) => {
      const server = await start()
      t.after(() => server.end())
      const [leaseCount, historyCount] = MANY_PAGES[name] ?? FEW_PAGES[name] ?? [70, 600]
      await server.addLeases?.(0, leaseCount)
      await server.addHistories(0, historyCount)
      await checkFilters(server, name)
      if (!server.addLeases) return
      const expected = Array.from({ length: leaseCount }, (_, n) => `order-${n}`).sort()
      if (name === 'redis') await checkDistant(t, server, expected, { heartbeat: 'thread' })
      if (name in MANY_PAGES) return checkDistant(t, server, expected)
      await using leases = await connect(server.urls[0], { callTimeoutMs: 5_000, onWarning() {} })
      assert.deepEqual(await keysOf(leases.list('order-')), expected)
    })
  }
})
