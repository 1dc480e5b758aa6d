/** What must hold when two versions share slot records, permits, groups of keys, detached leases and elections. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Lease, Leases } from '../../src/index.js'
import { checkSeveralPermits } from '../support/checks/shared-lease-checks.js'
import { until } from '../support/waiting/until.js'
import { KEYS, type OpenStore, pairTest, WAIT } from './pair.js'
import { BOTH_ORDERS, current, previous } from './versions.js'

const YEAR_MS = 365 * 86_400_000

/** Returns `ran` or the reason for skipping. It waits, because a release reaches the members of a quorum one by one. */
export async function runSlot(leases: Leases, key: string, slot: string | Date | { everyMs: number }): Promise<string> {
  const options = typeof slot === 'string' || slot instanceof Date ? { slot } : slot
  const result = await leases.once(key, { ...options, ...WAIT }, () => {})
  return result.ran ? 'ran' : result.reason
}

/** Resolves when the store next tells the client that a key is held. */
export async function refusal(leases: Leases): Promise<void> {
  let isRefused = false
  const unsubscribe = leases.observe((event) => {
    isRefused ||= event.type === 'attempt' && event.outcome === 'held'
  })
  await until('an attempt is refused', async () => isRefused).finally(unsubscribe)
}

/** Each client alone could keep every permit busy. They compete until each has had several rounds of permits. */
async function assertSharedLimit(clients: readonly Leases[], limit: number): Promise<void> {
  const grants = clients.map(() => 0)
  let working = 0
  let hasEnded = false
  const compete = async (leases: Leases, client: number) => {
    while (!hasEnded && grants.some((count) => count < 2 * limit))
      await leases.semaphore(`limit ${limit}`, { limit }).run(WAIT, async () => {
        assert.ok(++working <= limit, `${working} callers work at once`)
        grants[client]++
        await sleep(50)
        working--
      })
  }
  const callers = clients.flatMap((leases, client) => Array.from({ length: limit + 1 }, () => compete(leases, client)))
  await Promise.all(callers).finally(() => {
    hasEnded = true
  })
}

export function patternChecks(open: OpenStore): void {
  pairTest(open, BOTH_ORDERS, 'FIRST records slots, SECOND skips them and adds its own', async (pair) => {
    const { first, second } = pair
    for (const key of KEYS) {
      assert.deepEqual([await runSlot(first, key, key), await runSlot(second, key, key)], ['ran', 'done'], key)
    }
    const [earlier, later] = [
      ['a', new Date(2_000), { everyMs: YEAR_MS }],
      ['b', new Date(1_000)],
    ]
    for (const slot of earlier) assert.equal(await runSlot(first, 'slots', slot), 'ran')
    for (const slot of earlier) assert.equal(await runSlot(second, 'slots', slot), 'done')
    for (const slot of later) assert.equal(await runSlot(second, 'slots', slot), 'ran')
    for (const slot of [...earlier, ...later]) assert.equal(await runSlot(first, 'slots', slot), 'done')
  })

  pairTest(open, BOTH_ORDERS, 'FIRST fails a slot, SECOND retries it', async ({ first, second }) => {
    const options = { slot: 'a', retry: true, ...WAIT }
    const failing = first.once('k', options, async () => {
      assert.equal((await second.once('k', { slot: 'a' }, () => {})).reason, 'held')
      throw new Error('the work failed')
    })
    await assert.rejects(failing, /the work failed/)
    assert.deepEqual(await second.once('k', options, () => 1), { ran: true, value: 1 })
    assert.equal(await runSlot(first, 'k', 'a'), 'done')
  })

  pairTest(open, BOTH_ORDERS, 'FIRST holds permits, SECOND gets only the rest', async (pair) => {
    // The permits of a key that is longer than 1,000 bytes are named after its hash.
    const limits = { k: 10, ['\u00e9'.repeat(500)]: 2, ['\u00e9'.repeat(501)]: 2 }
    for (const [key, limit] of Object.entries(limits)) {
      const [first, second] = [pair.first.semaphore(key, { limit }), pair.second.semaphore(key, { limit })]
      const permits = await Promise.all(Array.from({ length: limit - 1 }, () => first.acquire(WAIT)))
      permits.push(await second.acquire(WAIT))
      for (const semaphore of [first, second]) {
        assert.deepEqual(await semaphore.tryRun(() => {}), { ran: false, reason: 'held' }, 'the limit is exceeded')
      }
      const freed = permits[0] as Lease
      const [next] = await Promise.all([second.acquire(WAIT), freed.release()])
      assert.equal(next.key, freed.key)
      assert.ok(next.fence > freed.fence)
      await Promise.all([next, ...permits].map((permit) => permit.release()))
    }
  })

  const releasedFirst = [[previous, current]] as const
  pairTest(open, releasedFirst, 'one FIRST and two SECOND keep the limit, and each gets permits', async (pair) => {
    const clients = [pair.first, pair.second, await pair.connect(current)]
    // A process waits at the store for at most eight permits, and searches for the others.
    await Promise.all([2, 10].map((limit) => assertSharedLimit(clients, limit)))
  })

  pairTest(open, releasedFirst, 'FIRST takes single permits, SECOND takes 3 of 5 and is not starved', async (pair) => {
    await checkSeveralPermits([pair.second, await pair.connect(current)], pair.first)
  })

  pairTest(open, releasedFirst, 'FIRST takes a plain lease, which excludes the writers of SECOND', async (pair) => {
    const { read, write } = pair.second.readWrite('k')
    const fence = await pair.first.run('k', async ({ fence }) => {
      assert.deepEqual([await write.tryAcquire(), await read.tryAcquire()], [null, null])
      return fence
    })
    await write.run(WAIT, async (lease) => assert.ok(lease.fence > fence && !(await pair.first.tryAcquire('k'))))
  })

  pairTest(open, BOTH_ORDERS, 'FIRST takes a group of keys, SECOND cannot deadlock it', async (pair) => {
    // These are in the order of their UTF-16 code units. A locale reverses the first group, and UTF-8 the second.
    for (const [low, high] of [
      ['B', 'a'],
      ['\u{1f512}', '\uff5e'],
    ] as const) {
      const held = [await pair.first.acquire(low)]
      const refused = refusal(pair.second)
      const waiter = pair.second.runAll([high, low], WAIT, (group) =>
        held.map((lease) => !lease.held && group.get(lease.key).fence > lease.fence),
      )
      const finishFirst = async () => {
        await refused
        held.push(await pair.first.acquire(high, WAIT))
        await Promise.all(held.map((lease) => lease.release()))
      }
      const [followed] = await Promise.all([waiter, finishFirst()])
      assert.deepEqual(followed, [true, true])
    }
  })

  pairTest(open, BOTH_ORDERS, 'FIRST detaches, SECOND adopts and passes the lease back', async (pair) => {
    const { first, second, traits } = pair
    if (!traits.detachable) {
      const refusal = { code: 'ERR_LEASE_UNSUPPORTED' }
      return second.run('k', (lease) => assert.rejects(async () => lease.detach(), refusal))
    }
    const key = 'na\u00efve "\u{1f512}"'
    const original = await first.acquire(key, { ttlMs: 28_000 })
    const token = await original.detach()
    await first.close()
    const third = await pair.connect(pair.order[0])
    const adopted = await second.adopt(token)
    assert.deepEqual([adopted.key, adopted.fence, adopted.ttlMs], [key, original.fence, 28_000])
    await assert.rejects(third.adopt(token), { code: 'ERR_LEASE_LOST' })
    assert.equal(await third.tryAcquire(key), null)
    await adopted.renew()
    const returned = await third.adopt(await adopted.detach())
    await returned.renew()
    await returned.release()
    await second.run(key, WAIT, ({ fence }) => assert.ok(fence > original.fence))
  })

  pairTest(open, BOTH_ORDERS, 'FIRST leads, SECOND sees it and takes over', async (pair) => {
    const terms: Lease[] = []
    const overlaps: boolean[] = []
    const lead = (lease: Lease) => {
      overlaps.push(terms.some(({ held }) => held))
      terms.push(lease)
      return once(lease.signal, 'abort')
    }
    const assertLeader = async (observer: Leases, term: number) => {
      await until(`term ${term} begins`, async () => terms.length > term)
      for await (const leader of observer.leaders('k', { pollMs: 10, signal: AbortSignal.timeout(WAIT.waitMs) })) {
        // MySQL shows other clients neither the fence nor the label.
        if (leader && !pair.traits.listsNames) return
        if (leader?.fence === terms[term]?.fence) return assert.equal(leader?.label, pair.order[term]?.name)
      }
      assert.fail(`the leader of term ${term} was not reported`)
    }
    const incumbent = pair.first.elect('k', lead)
    await assertLeader(pair.second, 0)
    const refused = refusal(pair.second)
    const candidate = pair.second.elect('k', lead)
    await refused
    assert.deepEqual([incumbent.isLeader, candidate.isLeader], [true, false])
    await incumbent.stop()
    await assertLeader(pair.first, 1)
    assert.deepEqual([candidate.isLeader, overlaps], [true, [false, false]])
    assert.ok((terms[1] as Lease).fence > (terms[0] as Lease).fence)
    await candidate.stop()
  })
}
