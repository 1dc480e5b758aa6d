/** Clients of two versions on one store. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Leases, Store } from '../../src/index.js'
import { type Order, orderName, type Version } from './versions.js'

/** `site` is an SQL identifier for the order. With a database for each site, each version gets to create the tables. */
export type OpenStore = (version: Version, site: string) => Promise<Store>

/** These exercise each store's escaping and hashing, and several Redis Cluster buckets and quorum members. */
export const KEYS = ['k', 'K', 'a/b:c', '{tag}%2F', '..', 'na\u00efve \u{1f512}', `'"\\\n\u0000`, 'x'.repeat(1_000)]

/** Long enough for a busy machine, and shorter than the TTL, so that a wait cannot succeed through an expiry. */
export const WAIT = { waitMs: 25_000 }

export async function openPair(t: TestContext, open: OpenStore, order: Order) {
  const namespace = `compat:/{%} \u00e9 ${randomUUID()}`
  const client = async (version: Version) => {
    const { createLeases } = await version.load('.')
    const store = await open(version, orderName(order))
    const leases = createLeases(store, {
      namespace,
      label: version.name,
      ttlMs: Math.min(30_000, store.traits.ttlMaxMs),
    })
    t.after(() => leases.close().finally(() => store.close()))
    await store.probe({ signal: t.signal })
    return { leases, traits: store.traits }
  }
  const [a, b] = [await client(order[0]), await client(order[1])]
  return {
    first: a.leases,
    second: b.leases,
    traits: a.traits,
    order,
    namespace,
    connect: async (version: Version) => (await client(version)).leases,
  }
}

export type Pair = Awaited<ReturnType<typeof openPair>>

/** Defines a test for each order. In `title`, FIRST and SECOND stand for the names of the versions. */
export function pairTest(open: OpenStore, orders: readonly Order[], title: string, run: (pair: Pair) => Promise<void>) {
  assert.ok(orders.length > 0, `No release is selected for "${title}"`)
  for (const order of orders) {
    const name = title.replaceAll('FIRST', order[0].name).replaceAll('SECOND', order[1].name)
    test(name, async (t) => run(await openPair(t, open, order)))
  }
}

export async function assertExclusion(first: Leases, second: Leases): Promise<void> {
  for (const key of KEYS) {
    const fence = await first.run(key, async (lease) => {
      const intruder = await second.tryAcquire(key)
      await intruder?.release()
      assert.equal(intruder, null, `both versions hold ${JSON.stringify(key)}`)
      await lease.renew()
      return lease.fence
    })
    await second.run(key, (lease) => assert.ok(lease.fence > fence, `fence ${lease.fence} follows ${fence}`))
  }
}

/** The clients compete until each has had several turns. With three callers, each always has a local successor. */
export async function assertTurns(clients: readonly Leases[], key = 'contended'): Promise<void> {
  const turns = clients.map(() => 0)
  let previous = { client: -1, lease: { held: false, fence: 0n } }
  const deadline = performance.now() + 60_000
  let hasEnded = false
  const compete = async (leases: Leases, client: number) => {
    while (!hasEnded && turns.some((count) => count < 3)) {
      assert.ok(performance.now() < deadline, `a client is starved; turns: ${turns}`)
      await leases.run(key, WAIT, async (lease) => {
        assert.equal(previous.lease.held, false, 'two callers hold the key')
        assert.ok(lease.fence > previous.lease.fence, `fence ${lease.fence} follows ${previous.lease.fence}`)
        if (client !== previous.client) turns[client] = (turns[client] ?? 0) + 1
        previous = { client, lease }
        await sleep(10)
      })
    }
  }
  await Promise.all(clients.flatMap((leases, client) => [1, 2, 3].map(() => compete(leases, client)))).finally(() => {
    hasEnded = true
  })
}

export async function listKeys(leases: Leases, prefix?: string): Promise<string[]> {
  const keys: string[] = []
  for await (const { key } of leases.list(prefix)) keys.push(key)
  return keys
}
