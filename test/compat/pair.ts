/** Clients of two versions on one store. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Leases, Store, StoreTraits } from '../../src/index.js'
import { current, type Order, orderName, type Version } from './versions.js'

/** `site` is an SQL identifier for the order. With a database for each site, each version gets to create the tables. */
export type OpenStore = (version: Version, site: string) => Promise<Store>

/** These exercise each store's escaping and hashing, and several Redis Cluster buckets and quorum members. */
export const KEYS = ['k', 'K', 'a/b:c', '{tag}%2F', '..', 'na\u00efve \u{1f512}', `'"\\\n\u0000`, 'x'.repeat(1_000)]

/** Long enough for a busy machine, and shorter than the TTL, so that a wait cannot succeed through an expiry. */
export const WAIT = { waitMs: 25_000 }

const newNamespace = () => `compat:/{%} \u00e9 ${randomUUID()}`

export async function openClient(
  t: TestContext,
  open: OpenStore,
  version: Version,
  site: string,
  namespace = newNamespace(),
) {
  const { createLeases } = await version.load('.')
  const store = await open(version, site)
  const leases = createLeases(store, { namespace, label: version.name, ttlMs: Math.min(30_000, store.traits.ttlMaxMs) })
  const close = () => leases.close().finally(() => store.close())
  t.after(close)
  await store.probe({ signal: t.signal })
  return { leases, traits: store.traits, namespace, close }
}

export async function openPair(t: TestContext, open: OpenStore, order: Order) {
  const namespace = newNamespace()
  const client = (version: Version) => openClient(t, open, version, orderName(order), namespace)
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
  for (const order of orders) {
    const name = title.replaceAll('FIRST', order[0].name).replaceAll('SECOND', order[1].name)
    test(name, async (t) => run(await openPair(t, open, order)))
  }
}

interface Upgrade {
  readonly t: TestContext
  readonly release: Version
  /** The release's client, with its store's traits and its namespace. */
  readonly old: Leases
  readonly traits: StoreTraits
  readonly namespace: string
  /** Closes `old`, and returns a client of the current version. */
  upgrade(): Promise<Leases>
}

/** Defines a test for each release, which writes and stops. In `title`, OLD stands for its name. */
export function upgradeTest(
  open: OpenStore,
  releases: readonly Version[],
  title: string,
  run: (upgrade: Upgrade) => Promise<void>,
) {
  for (const release of releases)
    test(title.replaceAll('OLD', release.name), async (t) => {
      const site = orderName([release, current])
      const { leases: old, traits, namespace, close } = await openClient(t, open, release, site)
      const upgrade = () => close().then(async () => (await openClient(t, open, current, site, namespace)).leases)
      await run({ t, release, old, traits, namespace, upgrade })
    })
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
