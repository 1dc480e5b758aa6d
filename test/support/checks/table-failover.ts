/** What both table stores must do around a failover, and while their synchronous standby is absent. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, type HeldRef, type Store } from '../../../src/index.js'
import { plainClaim } from '../core/claims.js'
import { until } from '../waiting/until.js'

export const call = { signal: new AbortController().signal, timeoutMs: 60_000 }

/** For the tests of tokens, which request them straight after a promotion. */
export const SKIP_WAIT = { trustRestart: true }

export const claimOf = (name: string = randomUUID()) =>
  plainClaim(randomUUID(), { key: { namespace: 'default', name }, ttlMs: 300_000 })

export async function hold(store: Store, claim = claimOf()): Promise<HeldRef> {
  const outcome = await store.acquire(claim, call)
  assert.equal(outcome.kind, 'granted')
  return { ...claim, fence: outcome.fence }
}

export async function nextFence(store: Store, name?: string): Promise<bigint> {
  const held = await hold(store, claimOf(name))
  await store.release(held, call)
  return held.fence
}

/** The former primary grants last in each round, so that its clock is ahead. */
export async function assertNewSideWins(former: Store, promoted: Store): Promise<void> {
  for (const name of ['k', 'k', randomUUID(), 'k']) {
    const [winner, loser] = [await nextFence(promoted, name), await nextFence(former, name)]
    assert.ok(winner > loser, `the former primary granted ${loser}, and the new one ${winner}`)
    assert.ok(winner <= Number.MAX_SAFE_INTEGER)
  }
}

export interface Standby {
  /** Makes commits wait for a standby that never answers, or ends that. */
  setAbsent(isAbsent: boolean): Promise<unknown>
  countWaiting(): Promise<number>
}

/** Sends every kind of request that a holder relies on. None may succeed before the standby's requirement is lifted. */
export async function assertWritesWait(open: () => Store, standby: Standby, observeMs = 0): Promise<void> {
  const requests = {
    grant: (store: Store) => store.acquire(claimOf('unused bucket'), call),
    repeatedGrant: (store: Store, held: HeldRef) => store.acquire({ ...claimOf(), ...held }, call),
    renewal: (store: Store, held: HeldRef) => store.renew(held, call),
    // The row already outlasts this renewal, so its expiry time does not change.
    shortRenewal: (store: Store, held: HeldRef) => store.renew({ ...held, ttlMs: 1_000 }, call),
    adoption: (store: Store, held: HeldRef) => store.adopt({ ...held, newOwner: randomUUID(), state: '' }, call),
    record: (store: Store, held: HeldRef) => store.writeRecord(held, { value: 'v', retainMs: 60_000 }, call),
    async handover(store: Store, held: HeldRef) {
      // A store that has yet to check the server sends two statements instead.
      await store.inspect(held.key, call)
      const released = store.release(held, { ...call, hasSuccessor: true })
      return (await Promise.all([store.acquire({ ...claimOf(held.key.name), queue: true }, call), released]))[0]
    },
    keptKey: (store: Store, held: HeldRef) => store.release(held, { ...call, keepMs: 600_000 }),
    revocation: (store: Store, held: HeldRef) => store.revoke(held.key, { force: false }, call),
  }
  for (const [name, send] of Object.entries(requests)) {
    const store = open()
    await nextFence(store, 'unused bucket')
    const held = await hold(store)
    await store.writeRecord(held, { value: 'v', retainMs: 60_000 }, call)
    // This waits for pruning, whose commit would be mistaken for the request's.
    await store.close()
    const sender = open()
    await standby.setAbsent(true)
    let result: { kind: string } | Error | undefined
    const settled = send(sender, held).then(
      (outcome) => (result = outcome),
      (error) => (result = error),
    )
    try {
      await until(`${name} waits`, async () => result !== undefined || (await standby.countWaiting()) > 0)
      await sleep(observeMs)
      assert.equal(result, undefined, `${name} did not wait`)
    } finally {
      await standby.setAbsent(false)
    }
    await settled
    assert.match(result.kind ?? result.message, /^(?:granted|renewed|written|released|refusing)$/)
    await sender.revoke(claimOf('unused bucket').key, { force: true }, call)
    await sender.close()
  }
}

/** The store must have four connections. It is then allowed fewer than twice as many waiting commits. */
export async function assertBackendsBounded(store: Store, standby: Standby): Promise<void> {
  await using leases = createLeases(store, { ttlMs: 30_000, callTimeoutMs: 1_000, onWarning() {} })
  await leases.run('before', { waitMs: 20_000 }, () => {})
  await standby.setAbsent(true)
  let [refusals, isDone] = [0, false]
  const askSteadily = async () => {
    for (; !isDone; await sleep(50)) {
      const result = await leases.tryRun(randomUUID(), () => {}).catch((error) => error)
      if (/commits have waited .* synchronous standby.* disk is full/.test(result.message)) refusals++
    }
  }
  const load = Promise.all(Array.from({ length: 4 }, askSteadily))
  try {
    let waiting = 0
    const hasSettled = async () => {
      waiting = await standby.countWaiting()
      return refusals >= 12 || waiting >= 8
    }
    await until('writes are refused', hasSettled, 90_000)
    assert.ok(waiting < 8, `${waiting} commits are waiting`)
    assert.equal(await leases.inspect('before'), null, 'reading still works')
  } finally {
    isDone = true
    await standby.setAbsent(false)
    await load
  }
  await leases.run('after', { waitMs: 20_000 }, (lease) => lease.renew())
}
