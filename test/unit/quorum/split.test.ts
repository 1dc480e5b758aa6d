/** Votes that are split among those who come at once, while a member says nothing: nobody has a majority, and one of them must have the key. */
import assert from 'node:assert/strict'
import { delayRequest, faultyStore, hang, pass } from '../../../src/faults/index.js'
import { createLeases, type Lease } from '../../../src/index.js'
import type { Store } from '../../../src/store.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { awaitResponse } from '../../../src/util/cancellation.js'
import { virtualTest } from './virtual-test.js'

/** Enough for each member to be the chair of some, the silent one too. */
const KEYS = Array.from({ length: 8 }, (_, number) => `key ${number}`)

virtualTest(
  'each of two has one of three members first, and the third is silent: one of them is granted the key',
  async (environment) => {
    const servers = ['a', 'b', 'c'].map((name) => memoryServer({ environment: environment.machine(name) }))
    const clients = [0, 1].map((mine) => {
      const members = servers.map((server, index) =>
        faultyStore(server.connect(), {
          clock: environment.clock,
          plan: (operation) => {
            if (index === 2) return hang
            return operation === 'acquire' && index !== mine ? delayRequest(100) : pass
          },
        }),
      )
      return createLeases(quorumStore(members, { allowLocalMembers: true, environment }), { environment })
    })
    const ask = (key: string) =>
      Promise.all(clients.map((leases) => leases.acquire(key, { waitMs: 0 }).catch((error: Error) => error)))
    const outcomes = await Promise.all(KEYS.map(ask))
    const leases = outcomes.flat().filter((outcome): outcome is Lease => !(outcome instanceof Error))
    assert.deepEqual(leases.map(({ key }) => key).sort(), KEYS, `${outcomes}`)
    for (const outcome of outcomes.flat())
      if (outcome instanceof Error) assert.equal((outcome as { code?: string }).code, 'ERR_LEASE_HELD')
    await Promise.all(leases.map((lease) => lease.release()))
  },
)

virtualTest('a member whose answer was not waited for is not silent: it goes on to decide', async (environment) => {
  const servers = ['a', 'b', 'c'].map((name) => memoryServer({ environment: environment.machine(name) }))
  /** The three with these delays of claims and releases, in ms; who gives a claim up hears of it at once, as from a real client. */
  const client = (...delays: number[]) => {
    let givenUp = 0
    const members = servers.map((server, index): Store => {
      const plan = () => delayRequest(delays[index] ?? 0)
      const slow = faultyStore(server.connect(), { clock: environment.clock, plan })
      const acquire: Store['acquire'] = (claim, call) => {
        const answer = awaitResponse(slow.acquire(claim, call), call.signal)
        answer.catch(() => givenUp++)
        return answer
      }
      return { ...slow, acquire }
    })
    const leases = createLeases(quorumStore(members, { allowLocalMembers: true, environment }), { environment })
    return { leases, delays, givenUp: () => givenUp }
  }
  const [first, second] = [client(0, 0, 30), client(20, 20, 40)]
  /** Refused by the first two members, while the third has yet to answer. */
  const isRefusedEarly = async (key: string) => {
    const before = first.givenUp()
    await assert.rejects(first.leases.acquire(key, { waitMs: 0 }), { code: 'ERR_LEASE_HELD' })
    return first.givenUp() > before
  }
  const taken = KEYS.map((key) => `taken ${key}`)
  const held = await Promise.all(taken.map((key) => second.leases.acquire(key)))
  let early: string | undefined
  for (const key of taken) if (await isRefusedEarly(key)) early = key
  assert.ok(early, 'the third was waited for each time')
  for (const key of KEYS) {
    first.delays.splice(0, 3, 0, 0, 30)
    assert.ok(await isRefusedEarly(early), 'the third was waited for')
    // It is first at the third member, and the other one at the others.
    first.delays.splice(0, 3, 60, 60, 0)
    const asked = [first, second].map(({ leases }) => leases.acquire(key, { waitMs: 0 }))
    const outcomes = await Promise.allSettled(asked)
    const won = outcomes.flatMap((outcome) => (outcome.status === 'fulfilled' ? [outcome.value] : []))
    assert.equal(won.length, 1, `${key} was granted to ${won.length}`)
    held.push(...won)
  }
  await Promise.all(held.map((lease) => lease.release()))
  await Promise.all([first, second].map(({ leases }) => leases.close()))
})
