/** How a busy key passes from one holder to the next, on members that serve their waiters in order. */
import assert from 'node:assert/strict'
import test from 'node:test'
import type { VirtualEnvironment } from '../../../lab/simulation/index.js'
import { type AcquireOptions, type Leases, type Store, sleep } from '../../../src/index.js'
import { Contention } from '../../../src/stores/quorum/contention.js'
import { cluster } from './cluster.js'
import { virtualTest } from './virtual-test.js'

const ROUND_TRIP_MS = 100
const WORK_MS = 50

/** Adds a queue for one key. As on Redis, a free key is reserved for the first waiter, which alone is notified. */
function withOrderedQueue(store: Store): Store {
  const queue: string[] = []
  const listeners = new Map<string, () => void>()
  const leave = (owner: string) => queue.includes(owner) && queue.splice(queue.indexOf(owner), 1)
  return {
    ...store,
    async acquire(claim, call) {
      const isNext = queue.length === 0 || queue[0] === claim.owner
      const outcome = isNext ? await store.acquire(claim, call) : ({ kind: 'held', queued: false } as const)
      if (outcome.kind === 'granted') leave(claim.owner)
      if (outcome.kind !== 'held' || !claim.queue) return outcome
      if (!queue.includes(claim.owner)) queue.push(claim.owner)
      return { ...outcome, queued: true }
    },
    async release(ref, call) {
      const wasFirst = queue[0] === ref.owner
      leave(ref.owner)
      const outcome = await store.release(ref, call)
      if (wasFirst || outcome.kind === 'released') listeners.get(queue[0])?.()
      return outcome
    },
    async watch(ref, onHint) {
      if (!('fence' in ref)) listeners.set(ref.owner, onHint)
      return { close() {} }
    },
  }
}

async function connected(environment: VirtualEnvironment, processes: number) {
  const { servers, client, timed } = cluster(environment)
  for (const server of servers) Object.defineProperty(server, 'store', { value: withOrderedQueue(server.store) })
  const clients = Array.from({ length: processes }, () => client(servers.map(() => ROUND_TRIP_MS)).leases)
  await Promise.all(clients.map((leases) => leases.inspect('k')))
  const roundTrips = async (leases: Leases, key = 'k') =>
    Math.round((await timed(leases.run(key, () => {}))).ms / ROUND_TRIP_MS)
  return { servers, clients, roundTrips }
}

/** Lets each caller take the key in a loop. Figures are in round trips. Gaps count once the queue has formed. */
async function takeTurns({ clock }: VirtualEnvironment, callers: readonly Leases[], options: AcquireOptions = {}) {
  const turns: { caller: number; askedAt: number; startedAt: number; fence: bigint }[] = []
  const count = 10 * callers.length
  const loops = callers.map(async (leases, caller) => {
    await sleep(clock, caller * 10)
    while (turns.length < count) {
      const askedAt = clock.now()
      await leases.run('k', options, ({ fence }) => {
        turns.push({ caller, askedAt, startedAt: clock.now(), fence })
        return sleep(clock, WORK_MS)
      })
    }
  })
  await Promise.all(loops)
  const gaps = turns.slice(1).map(({ startedAt }, i) => (startedAt - turns[i].startedAt - WORK_MS) / ROUND_TRIP_MS)
  assert.ok(Math.min(...gaps) >= 0, 'two holders overlapped')
  assert.ok(turns.slice(1).every(({ fence }, i) => fence > turns[i].fence))
  const order = turns.slice(2 * callers.length, count).map(({ caller }) => caller)
  assert.deepEqual(order.slice(callers.length), order.slice(0, -callers.length), 'a caller lost its place')
  assert.equal(new Set(order).size, callers.length)
  return {
    longestGap: Math.max(...gaps.slice(2 * callers.length)),
    longestWait: Math.max(...turns.map(({ askedAt, startedAt }) => startedAt - askedAt)) / ROUND_TRIP_MS,
  }
}

// In these tests, the limit on the longest wait is the result of release 0.7.0, in round trips.
for (const [processes, callersEach, waitBefore] of [
  [4, 1, 21.7],
  [1, 4, 12.5],
  [3, 2, 19.5],
])
  virtualTest(
    `${processes} × ${callersEach} callers: the key passes on within 2.5 round trips`,
    async (environment) => {
      const { clients } = await connected(environment, processes)
      const callers = clients.flatMap((leases) => Array.from({ length: callersEach }, () => leases))
      const { longestGap, longestWait } = await takeTurns(environment, callers)
      assert.ok(longestGap <= 2.5, `a gap of ${longestGap} round trips`)
      assert.ok(longestWait <= waitBefore, `a wait of ${longestWait} round trips`)
    },
  )

for (const [minHoldMs, waitBefore] of [
  [150, 20.6],
  [400, 22.5],
])
  virtualTest(`waiters keep their places with a minimum hold of ${minHoldMs} ms`, async (environment) => {
    const { clients } = await connected(environment, 4)
    const { longestWait } = await takeTurns(environment, clients, { minHoldMs })
    assert.ok(longestWait <= waitBefore, `a wait of ${longestWait} round trips`)
  })

virtualTest('waiters keep their places while a member is down', async (environment) => {
  const { servers, clients } = await connected(environment, 4)
  servers[0].crash()
  await Promise.all(clients.map((leases) => leases.inspect('k')))
  const { longestWait } = await takeTurns(environment, clients)
  assert.ok(longestWait <= 20.6, `a wait of ${longestWait} round trips`)
})

virtualTest('a waiter is not starved by minimum holds that one member lacks', async (environment) => {
  const { servers, clients } = await connected(environment, 4)
  const [waiter, ...others] = clients
  let forgetful: unknown
  for (const server of servers) {
    const { store } = server
    // The member that is asked to queue a waiter is the arbiter. One of the others forgets each minimum hold.
    const { acquire, release } = store
    store.acquire = (claim, call) => {
      if (claim.queue) forgetful = servers.find((other) => other !== server)
      return acquire(claim, call)
    }
    store.release = (ref, call) => release(ref, server === forgetful ? { signal: call.signal } : call)
  }
  let turns = 0
  const loops = others.map(async (leases) => {
    while (turns < 30) await leases.run('k', { minHoldMs: 1_000 }, () => turns++)
  })
  await sleep(environment.clock, 3_000)
  const before = turns
  const passed = await waiter.run('k', () => turns - before)
  await Promise.all(loops)
  assert.ok(passed <= 2 * others.length, `${passed} callers went first`)
})

test('a process forgets a lost place once the key is no longer busy, or after many other keys', () => {
  const contention = new Contention()
  const keys = Array.from({ length: 1_026 }, (_, number) => ({ namespace: 'default', name: `${number}` }))
  for (const key of keys) contention.recordLostPlace(key)
  contention.forgetBusy(keys[1_024])
  assert.deepEqual(
    keys.filter((key) => contention.hasLostPlace(key)),
    [keys[1_025]],
  )
})

/** Returns a process that has just released the key, for which it had to queue. */
async function afterQueueing(environment: VirtualEnvironment) {
  const { clients, roundTrips } = await connected(environment, 2)
  const [holder, waiter] = clients
  const lease = await holder.acquire('k')
  await Promise.all([waiter.run('k', () => {}), sleep(environment.clock, 1_000).then(() => lease.release())])
  return { holder, waiter, roundTrips }
}

virtualTest(
  'a process that has just had to queue needs one more round trip for a free key, once',
  async (environment) => {
    const { waiter, roundTrips } = await afterQueueing(environment)
    assert.deepEqual([await roundTrips(waiter), await roundTrips(waiter)], [3, 2])
  },
)

virtualTest('a free key takes two round trips in every other case', async (environment) => {
  const { holder, waiter, roundTrips } = await afterQueueing(environment)
  assert.deepEqual([await roundTrips(waiter, 'another key'), await roundTrips(holder)], [2, 2])
  assert.equal(await roundTrips(waiter), 2, 'after one member timeout')
})

test('a process remembers a bounded number of busy keys', () => {
  const contention = new Contention()
  const keys = Array.from({ length: 5_000 }, (_, number) => ({ namespace: 'default', name: `${number}` }))
  for (const key of keys) contention.recordBusy(key, 1)
  const remembered = keys.filter((key) => contention.expectsWaiters(key, 0))
  assert.ok(remembered.length <= 1_024)
  assert.equal(remembered.at(-1), keys.at(-1))
})
