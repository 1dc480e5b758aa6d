/** Guarded resources behind HTTP. All object stores share one format, so S3 stands for GCS and Azure too. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { after, test } from 'node:test'
import { s3Client, s3Server } from '../support/servers/s3.js'
import { Database } from '../support/sqlite/better-sqlite3.js'
import { guardChecks } from './guard-checks.js'
import { assertPreserved } from './snapshot.js'
import { BOTH_ORDERS, current, handovers, orderName, previous, releasesSince } from './versions.js'

const s3 = await s3Server()
const client = s3Client(s3.url)
after(async () => {
  client.destroy()
  await s3.end()
})

const lease = { key: 'a "key"/\u00e9', fence: 5n, scope: 'scope' }

async function guardedServer(t, version, options = { fencedReads: false }) {
  const { httpGuard, sqliteGuard } = await version.load('./fencing')
  const guard = httpGuard(sqliteGuard(new Database(':memory:')), options)
  const server = createServer(async (request, response) => {
    if (await guard.node(request, response)) response.end(request.method === 'PUT' ? guard.fencedOf(request)?.key : '')
  }).listen(0, '127.0.0.1')
  t.after(() => server.close().closeAllConnections())
  await once(server, 'listening')
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

guardChecks('objectGuard', ({ objectGuard, s3Objects }, name) => {
  const guard = objectGuard(s3Objects(client, 'bucket'), name)
  return {
    write: (holder, value) => guard.write(holder, value),
    read: async () => Buffer.from((await guard.read()) ?? []).toString(),
  }
})

for (const [first, second] of handovers()) {
  test(`objectGuard by owner: claimed through ${first.name}, continued by ${second.name}`, async () => {
    const open = async (version: typeof first) => {
      const { objectGuard, s3Objects } = await version.load('./fencing')
      return objectGuard(s3Objects(client, 'bucket'), `owned-${orderName([first, second])}`, { by: 'owner' })
    }
    const [before, next] = [await open(first), await open(second)]
    const leases = (await second.load('.')).createLeases((await second.load('./memory')).memoryStore())
    const former = await leases.acquire('a')
    const successor = await leases.acquire('b')
    await before.advance(former)
    await next.write(former, 'accepted')
    await next.advance(successor)
    const last = [previous, current].includes(first) ? before : next
    await assert.rejects(last.write(former, 'stale'), { code: /^ERR_LEASE_/ })
    assert.equal(Buffer.from((await last.read()) ?? []).toString(), 'accepted')
    await Promise.all([former.release(), successor.release()])
  })
}

for (const [first, second] of BOTH_ORDERS) {
  test(`httpGuard of ${first.name} serves fencedFetch of ${second.name}`, async (t) => {
    const url = await guardedServer(t, first)
    const { fencedFetch } = await second.load('./fencing')
    const put = (fence: bigint) => fencedFetch({ ...lease, fence })(url, { method: 'PUT' })
    assert.equal(await (await put(5n)).text(), lease.key)
    await assert.rejects(put(4n), { code: 'ERR_LEASE_STALE_FENCE', presented: 4n, current: 5n })
  })
}

for (const [first, second] of BOTH_ORDERS) {
  test(`httpGuard of ${first.name} lets a reader of ${second.name} shut out an earlier writer`, async (t) => {
    const url = await guardedServer(t, first, { fencedReads: true })
    const { fencedFetch } = await second.load('./fencing')
    assert.equal((await fencedFetch({ ...lease, fence: 0n, readFence: 6n })(url)).status, 200)
    await assert.rejects(fencedFetch(lease)(url, { method: 'PUT' }), { code: 'ERR_LEASE_STALE_FENCE', current: 6n })
  })
}

const RELEASES = releasesSince()

test('fencing tokens are identical', () =>
  assertPreserved(
    /5/,
    async (version) => {
      const { fencingToken } = await version.load('./fencing')
      return fencingToken(lease)
    },
    RELEASES,
  ))
