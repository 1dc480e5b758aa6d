/** When concurrent contenders split the vote, exactly one of them must still acquire the key. */
import assert from 'node:assert/strict'
import { createLeases, type Lease, sleep } from '../../../src/index.js'
import type { Store } from '../../../src/store.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { awaitResponse } from '../../../src/util/cancellation.js'
import { delayReply, delayRequest, faultyStore, hang, pass } from '../../../src/verification/faults/index.js'
import { plainClaim } from '../../support/core/claims.js'
import { cluster } from './cluster.js'
import { virtualTest } from './virtual-test.js'

/** Enough keys for every member, including the unresponsive one, to be an arbiter. */
const KEYS = Array.from({ length: 8 }, (_, number) => `key ${number}`)
const UNCANCELLED = { signal: new AbortController().signal }

virtualTest('one contender wins when two members split the vote and the third is unresponsive', async (environment) => {
  const servers = ['a', 'b', 'c'].map((name) => memoryServer({ environment: environment.machine(name) }))
  const clients = [0, 1].map((nearest) => {
    const members = servers.map((server, index) =>
      faultyStore(server.connect(), {
        clock: environment.clock,
        plan: (operation) => {
          if (index === 2) return hang
          return operation === 'acquire' && index !== nearest ? delayRequest(100) : pass
        },
      }),
    )
    return createLeases(quorumStore(members, { allowLocalMembers: true, environment }), { environment })
  })
  const contend = (key: string) =>
    Promise.all(clients.map((leases) => leases.acquire(key, { waitMs: 0 }).catch((error: Error) => error)))
  const outcomes = await Promise.all(KEYS.map(contend))
  const leases = outcomes.flat().filter((outcome): outcome is Lease => !(outcome instanceof Error))
  assert.deepEqual(leases.map(({ key }) => key).sort(), KEYS, `${outcomes}`)
  for (const outcome of outcomes.flat())
    if (outcome instanceof Error) assert.equal((outcome as { code?: string }).code, 'ERR_LEASE_HELD')
  await Promise.all(leases.map((lease) => lease.release()))
})

virtualTest('a member remains the arbiter after an attempt has ended without its vote', async (environment) => {
  const servers = ['a', 'b', 'c'].map((name) => memoryServer({ environment: environment.machine(name) }))
  /** Connects with a delay per member, in ms. Cancelled requests reject immediately, as with a real driver. */
  const client = (...delays: number[]) => {
    const members = servers.map((server, index): Store => {
      const plan = () => delayRequest(delays[index] ?? 0)
      const slow = faultyStore(server.connect(), { clock: environment.clock, plan })
      const acquire: Store['acquire'] = (claim, call) => awaitResponse(slow.acquire(claim, call), call.signal)
      return { ...slow, acquire }
    })
    const leases = createLeases(quorumStore(members, { allowLocalMembers: true, environment }), { environment })
    return { leases, delays }
  }
  const [first, second] = [client(0, 0, 30), client(20, 20, 40)]
  /** Returns whether the attempt lost before the third member replied. */
  const isRefusedEarly = async (key: string) => {
    const before = environment.clock.now()
    await assert.rejects(first.leases.acquire(key, { waitMs: 0 }), { code: 'ERR_LEASE_HELD' })
    return environment.clock.now() - before < 30
  }
  const taken = KEYS.map((key) => `taken ${key}`)
  const held = await Promise.all(taken.map((key) => second.leases.acquire(key)))
  let early: string | undefined
  for (const key of taken) if (await isRefusedEarly(key)) early = key
  assert.ok(early, 'every attempt waited for the third member')
  for (const key of KEYS) {
    first.delays.splice(0, 3, 0, 0, 30)
    assert.ok(await isRefusedEarly(early), 'the attempt waited for the third member')
    // The first client wins the third member, and the second client wins the other two.
    first.delays.splice(0, 3, 60, 60, 0)
    const attempts = [first, second].map(({ leases }) => leases.acquire(key, { waitMs: 0 }))
    const outcomes = await Promise.allSettled(attempts)
    const won = outcomes.flatMap((outcome) => (outcome.status === 'fulfilled' ? [outcome.value] : []))
    assert.equal(won.length, 1, `${key} was granted to ${won.length}`)
    held.push(...won)
  }
  await Promise.all(held.map((lease) => lease.release()))
  await Promise.all([first, second].map(({ leases }) => leases.close()))
})

/** Connects a client with a label of its own. `delayOf` returns how long an acquire request takes to reach a member. */
function connectTo(servers, environment, label: string, delayOf: (index: number) => number) {
  const members = servers.map((server, index): Store => {
    const plan = (operation) => (operation === 'acquire' ? delayRequest(delayOf(index)) : pass)
    const slow = faultyStore(server.connect(), { clock: environment.clock, plan })
    // A request that has been sent arrives even if it is cancelled.
    return { ...slow, acquire: (claim, call) => awaitResponse(slow.acquire(claim, UNCANCELLED), call.signal) }
  })
  return createLeases(quorumStore(members, { allowLocalMembers: true, environment }), { environment, label })
}

for (const lost of [0, 1, 2]) {
  virtualTest(`one contender wins when a third never hears of its vote at member ${lost}`, async (environment) => {
    const servers = ['a', 'b', 'c'].map((name) => memoryServer({ environment: environment.machine(name) }))
    const delays = (nearest: number) => (index: number) => (index === lost ? 100 : index === nearest ? 0 : 40)
    const clients = [0, 1, 2]
      .filter((nearest) => nearest !== lost)
      .map((nearest) => connectTo(servers, environment, `near ${nearest}`, delays(nearest)))
    for (const leases of clients) await leases.run('warm-up', () => {})
    for (const name of KEYS) {
      const durations = { ttlMs: 10_000, lockDelayMs: 0, minHoldMs: 0 }
      const claim = { key: { namespace: 'default', name }, owner: name, label: 'deaf', fenceFloor: 0n, queue: false }
      await servers[lost].connect().acquire({ ...claim, ...durations }, UNCANCELLED)
      const winners = (await Promise.all(clients.map((leases) => leases.tryAcquire(name)))).filter(Boolean)
      assert.equal(winners.length, 1, name)
      await winners[0].release()
    }
    await Promise.all(clients.map((leases) => leases.close()))
  })
}

for (const labels of ['own', 'shared']) {
  virtualTest(
    `${labels} labels: a vote that is never used stops no contender whose own arrives last`,
    async (environment) => {
      const { servers, client } = cluster(environment)
      const label = (name: string) => (labels === 'own' ? name : 'shared')
      const clients = [1, 2].map((nearest) => {
        const isNearest = (index: number) => index === nearest
        const slow = (member: Store, index: number) =>
          faultyStore(member, {
            clock: environment.clock,
            plan: (operation) =>
              operation !== 'acquire' ? pass : isNearest(index) ? delayReply(60) : delayRequest(50),
          })
        return client([2, 2, 2], { label: label(`near ${nearest}`) }, slow).leases
      })
      for (const name of KEYS) {
        const claim = plainClaim(name, { key: { namespace: 'default', name }, ttlMs: 10_000, label: label('dead') })
        await servers[0].store.acquire(claim, UNCANCELLED)
        const winners = (await Promise.all(clients.map((leases) => leases.tryAcquire(name)))).filter(Boolean)
        assert.equal(winners.length, 1, name)
      }
    },
  )
}

virtualTest('a contender that stays gets the key although a rival is slow to release', async (environment) => {
  const { servers, client, timed } = cluster(environment)
  const { leases } = client([2, 2, 2])
  const stayed = []
  for (const name of KEYS) {
    const key = { namespace: 'default', name }
    const claims = ['dead', 'leaving'].map((label) => plainClaim(label, { key, label, ttlMs: 10_000 }))
    for (const [index, claim] of claims.entries()) await servers[index].store.acquire(claim, UNCANCELLED)
    environment.clock.timer(650, () => void servers[1].store.release(claims[1], UNCANCELLED))
    const { value, ms } = await timed(leases.tryAcquire(name))
    // For the other keys, the two rivals have the arbiter and its deputy.
    if (ms > 500) stayed.push(value !== null)
  }
  assert.deepEqual(new Set(stayed), new Set([true]))
})

virtualTest('a losing attempt leaves no vote behind when its release overtakes its request', async (environment) => {
  const servers = ['a', 'b', 'c'].map((name) => memoryServer({ environment: environment.machine(name) }))
  const holder = connectTo(servers, environment, 'holder', () => 0)
  const loser = connectTo(servers, environment, 'loser', (index) => (index === 2 ? 50 : 0))
  await loser.run('warm-up', () => {})
  for (const name of KEYS) {
    const lease = await holder.acquire(name)
    const refusal = loser.tryAcquire(name)
    await sleep(environment.clock, 10)
    await lease.release()
    await (await refusal)?.release()
    await sleep(environment.clock, 200)
    assert.equal(await servers[2].connect().inspect({ namespace: 'default', name }, UNCANCELLED), null, name)
  }
  await Promise.all([holder.close(), loser.close()])
})
