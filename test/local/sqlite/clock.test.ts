import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Environment, systemEnvironment } from '../../../src/runtime/environment.js'
import type { Claim, Store } from '../../../src/store.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { claim, withSandbox } from '../../support/sqlite/actors.js'
import { hold } from '../../support/sqlite/holds.js'
import { count, withRaw } from '../../support/sqlite/raw.js'

const call = () => ({ signal: new AbortController().signal })
const longClaim = (overrides: Parameters<typeof claim>[0] = {}) => claim({ life: 'outlives-process', ...overrides })
/** How long a process on another clock must observe a lease with this term. */
const observationMs = (term: number) => term * 1.02 + 50

/** A host whose clock the test controls. */
class Host {
  at: number
  /** The wall clock's lead over the host clock. */
  wallOffset = 1.8e12
  readonly environment: Environment
  constructor(identity: string | null, at = 1_000_000) {
    this.at = at
    const { clock: real, random } = systemEnvironment()
    const clock = { now: () => real.now(), timer: real.timer.bind(real), wall: () => this.at + this.wallOffset }
    this.environment = { clock, random, host: { identity, now: () => this.at } }
  }
}

async function withHosts(body: (path: string, open: (host: Host) => Store) => Promise<void>): Promise<void> {
  await withSandbox(async (directory) => {
    const stores: Store[] = []
    const open = (host: Host) => {
      const store = sqliteStore({ path: `${directory}/leases.db`, environment: host.environment })
      stores.push(store)
      return store
    }
    try {
      await body(`${directory}/leases.db`, open)
    } finally {
      await Promise.all(stores.map((store) => store.close()))
    }
  })
}

const kind = async (store: Store, overrides: Claim = longClaim()) => (await store.acquire(overrides, call())).kind
/** `reboot.test.ts` checks which of the two refusals a caller gets. */
const retryAfter = async (store: Store, overrides = longClaim()) => {
  const outcome = await store.acquire(overrides, call())
  assert.ok(outcome.kind === 'held' || outcome.waitOut, outcome.kind)
  return outcome.retryAfterMs
}

test('B110, B193: on a shared clock, expiry is exact and an old row is taken immediately', async () => {
  await withHosts(async (_, open) => {
    const host = new Host('one')
    const [a, b] = [open(host), open(host)]
    await a.acquire(longClaim({ ttlMs: 1_000, lockDelayMs: 500 }), call())
    host.at += 1_499
    assert.equal(await retryAfter(b), 1)
    host.at += 1
    assert.equal(await kind(b), 'granted')
    host.at += 1e9
    assert.equal(await kind(a), 'granted')
  })
})

test('a request that is repeated after its lease has expired gets a higher token', async () => {
  await withHosts(async (_, open) => {
    const host = new Host('one')
    const request = longClaim({ fenceFloor: 2n ** 60n })
    const { fence } = await hold(open(host), request)
    // A store prunes the first few rows before it grants.
    for (let n = 0; n < 8; n++) await hold(open(host), longClaim({ name: `earlier ${n}`, ttlMs: 60_000 }))
    host.at += request.ttlMs
    assert.ok((await hold(open(host), request)).fence > fence)
  })
})

test("a renewal's floor does not lower a counter that is ahead of the clock", async () => {
  await withHosts(async (_, open) => {
    const store = open(new Host('one'))
    const early = await hold(store, longClaim({ name: 'early' }))
    const ahead = await hold(store, longClaim({ fenceFloor: 2n ** 60n }))
    await store.release(ahead, call())
    await store.renew({ ...early, fenceFloor: 2n ** 59n }, call())
    assert.ok((await hold(store, longClaim())).fence > ahead.fence)
  })
})

test('neither a repeated request nor an adoption by the same owner shortens a lease', async () => {
  await withHosts(async (_, open) => {
    const store = open(new Host('one'))
    const brief = { ...(await hold(store, longClaim({ ttlMs: 60_000 }))), ttlMs: 1_000 }
    await hold(store, brief)
    assert.equal(await retryAfter(store), 60_000)
    await store.adopt({ ...brief, newOwner: brief.owner, state: '' }, call())
    assert.equal(await retryAfter(store), 60_000)
  })
})

test('the lease of the same name in another namespace keeps its owner and its expiry', async () => {
  await withHosts(async (_, open) => {
    const store = open(new Host('one'))
    const namesake = await hold(store, longClaim({ key: { namespace: 'other', name: 'k' }, ttlMs: 60_000 }))
    const held = await hold(store, longClaim())
    await store.adopt({ ...held, newOwner: 'adopter', state: '' }, call())
    assert.equal((await store.release({ ...held, owner: 'adopter' }, call())).kind, 'released')
    assert.equal(await retryAfter(store, longClaim({ key: namesake.key })), 60_000)
    assert.equal((await store.renew(namesake, call())).kind, 'renewed')
  })
})

test('I15: foreign clock: takeover requires observing one version for its whole term', async () => {
  await withHosts(async (path, open) => {
    // The clocks are far apart, so comparing them would free the lease immediately or never.
    for (const [name, at] of [
      ['ahead', 9e9],
      ['behind', 5],
    ] as const) {
      const [here, there] = [new Host('here'), new Host('there', at)]
      const [holder, contender] = [open(here), open(there)]
      await holder.acquire(longClaim({ name, ttlMs: 1_000, lockDelayMs: 500 }), call())
      const request = longClaim({ name, ttlMs: 100 })
      assert.equal(await retryAfter(contender, request), observationMs(1_500))
      there.at += 1_000
      assert.equal(await retryAfter(contender, request), observationMs(1_500) - 1_000)
      there.at += observationMs(500) - 1
      assert.equal(await retryAfter(contender, request), 21)
      there.at += 21
      assert.equal(count(path, 'holdfast_sightings', name), 1)
      assert.equal(await kind(contender, request), 'granted')
      assert.equal(count(path, 'holdfast_sightings', name), 0, 'the observation is deleted with the row')
    }
  })
})

test('I15: foreign clock: a renewal restarts the observation period', async () => {
  await withHosts(async (path, open) => {
    const [here, there] = [new Host('here'), new Host('there', 77)]
    const [holder, contender] = [open(here), open(there)]
    const held = longClaim({ ttlMs: 1_000 })
    const grant = await holder.acquire(held, call())
    assert.ok(grant.kind === 'granted')
    for (let i = 0; i < 5; i++) {
      assert.equal(await kind(contender), 'held')
      there.at += 900
      here.at += 300
      assert.equal((await holder.renew({ ...held, fence: grant.fence }, call())).kind, 'renewed')
    }
    assert.equal(await retryAfter(contender), observationMs(1_000))
    assert.equal(count(path, 'holdfast_sightings'), 1)
    there.at += observationMs(1_000)
    const taken = await contender.acquire(longClaim(), call())
    assert.ok(taken.kind === 'granted' && taken.fence > grant.fence)
    assert.deepEqual(await holder.renew({ ...held, fence: grant.fence }, call()), { kind: 'lost', reason: 'taken' })
  })
})

test('foreign clock: successive processes share an observation, but different boots do not', async () => {
  await withHosts(async (_, open) => {
    const [here, there, elsewhere] = [new Host('here'), new Host('there', 77), new Host('elsewhere', 5e6)]
    await open(here).acquire(longClaim({ ttlMs: 1_000 }), call())
    for (let i = 0; i < 10; i++) {
      const visitor = open(there)
      assert.ok((await retryAfter(visitor)) > 0)
      await visitor.close()
      there.at += observationMs(1_000) / 10
      elsewhere.at += 5
      assert.ok((await retryAfter(open(elsewhere))) > 0)
    }
    assert.equal(await kind(open(there)), 'granted')
  })
})

test('foreign clock: a minimum hold time and a tombstone are also observed in full', async () => {
  await withHosts(async (_, open) => {
    const [here, there] = [new Host('here'), new Host('there', 77)]
    const [holder, contender] = [open(here), open(there)]
    const held = longClaim({ ttlMs: 100, minHoldMs: 5_000 })
    await holder.acquire(held, call())
    assert.equal(await retryAfter(contender), observationMs(5_000))
    await holder.release(held, { ...call(), keepMs: 700 })
    assert.equal(await retryAfter(contender), observationMs(700))
    there.at += observationMs(700)
    assert.equal(await kind(contender), 'granted')
  })
})

test('without a boot ID, a lease, a renewal and a tombstone expire for a process that never saw them', async () => {
  await withHosts(async (_, open) => {
    const host = new Host(null)
    const holder = open(host)
    const writes: Record<string, (request: Claim) => Promise<unknown>> = {
      grant: async () => {},
      repeat: (request) => holder.acquire(request, call()),
      renewal: async (request) => {
        const held = await hold(holder, request)
        host.at += 900
        await holder.renew(held, call())
      },
      tombstone: (request) => holder.release(request, { ...call(), keepMs: 1_000 }),
    }
    for (const [name, write] of Object.entries(writes)) {
      const request = longClaim({ name, ttlMs: 1_000 })
      await hold(holder, request)
      await write(request)
      assert.equal(await retryAfter(holder, longClaim({ name })), 1_000)
      host.at += observationMs(1_000) - 1
      assert.equal(await retryAfter(open(host), longClaim({ name })), 1, name)
      host.at += 1
      assert.equal(await kind(open(host), longClaim({ name })), 'granted', name)
    }
  })
})

test('without a boot ID, neither the wall clock nor the monotonic clock alone ends a lease', async () => {
  await withHosts(async (_, open) => {
    const host = new Host(null)
    await hold(open(host), longClaim({ ttlMs: 1_000 }))
    const namesake = new Host(null, host.at + 9e9)
    namesake.wallOffset -= 9e9
    assert.equal(await retryAfter(open(namesake)), observationMs(1_000))
    host.wallOffset += 9e9
    assert.equal(await retryAfter(open(host)), observationMs(1_000))
  })
})

test('without a boot ID, successive processes share an observation that had to start again', async () => {
  await withHosts(async (path, open) => {
    const host = new Host(null)
    const causes = {
      reboot: () => {
        host.wallOffset += host.at
        host.at = 10
      },
      'wall clock set back': () => {
        host.wallOffset -= 9e9
      },
      'written by a release that records no observation': () =>
        withRaw(path, (raw) => void raw.exec('DELETE FROM holdfast_sightings')),
    }
    for (const [name, cause] of Object.entries(causes)) {
      await hold(open(host), longClaim({ name, ttlMs: 1_000 }))
      cause()
      assert.equal(await retryAfter(open(host), longClaim({ name })), observationMs(1_000), name)
      host.at += observationMs(1_000) - 1
      assert.equal(await retryAfter(open(host), longClaim({ name })), 1, name)
      host.at += 1
      assert.equal(await kind(open(host), longClaim({ name })), 'granted', name)
    }
  })
})

test('after the clock goes back, as in a restored snapshot, leases are observed for one term', async () => {
  await withHosts(async (_, open) => {
    const [here, there] = [new Host('one', 5e6), new Host('two', 5e6)]
    const store = open(here)
    await store.acquire(longClaim({ name: 'own', ttlMs: 1_000 }), call())
    await open(there).acquire(longClaim({ name: 'foreign', ttlMs: 1_000 }), call())
    assert.equal(await kind(store, longClaim({ name: 'foreign' })), 'held')
    here.at = 10
    for (const name of ['own', 'foreign'])
      assert.equal(await retryAfter(store, longClaim({ name })), observationMs(1_000))
    here.at += observationMs(1_000)
    for (const name of ['own', 'foreign']) assert.equal(await kind(store, longClaim({ name })), 'granted')
  })
})

test("B188: the holder's TTL applies, on both shared and foreign clocks", async () => {
  await withHosts(async (_, open) => {
    const [here, there] = [new Host('here'), new Host('there', 77)]
    const [holder, neighbour, stranger] = [open(here), open(here), open(there)]
    await holder.acquire(longClaim({ ttlMs: 30_000 }), call())
    assert.equal(await kind(stranger, longClaim({ ttlMs: 100 })), 'held')
    here.at += 12_000
    there.at += 12_000
    for (const store of [neighbour, stranger]) assert.equal(await kind(store, longClaim({ ttlMs: 100 })), 'held')
  })
})

test('a record survives a wall clock jump and a reboot, then expires and is pruned', async () => {
  await withHosts(async (path, open) => {
    let wall = Date.now()
    const boot = (identity: string) => {
      const { environment } = new Host(identity)
      const { clock: real } = environment
      const clock = { now: () => real.now(), timer: real.timer.bind(real), wall: () => wall }
      return open({ at: 0, wallOffset: 0, environment: { ...environment, clock } })
    }
    const record = { value: 'done', retainMs: 5_000 }
    const [before, after] = [boot('first boot'), boot('second boot')]
    const held = await hold(before)
    await before.writeRecord?.(held, record, call())
    assert.deepEqual(await after.readRecord?.(held, call()), { kind: 'read', values: ['done'] })
    wall += record.retainMs
    assert.deepEqual(await before.readRecord?.(held, call()), { kind: 'read', values: ['done'] })
    assert.deepEqual(await after.readRecord?.(held, call()), { kind: 'read', values: [] })
    await after.writeRecord?.(await hold(after, longClaim({ name: 'other' })), record, call())
    assert.equal(count(path, 'holdfast_records'), 1)
  })
})

test('neither a fence floor ahead of the clock nor a wall clock that is set back prolongs a lease', async () => {
  const MINUTE = 60_000
  for (const cause of ['floor', 'step'])
    await withHosts(async (_, open) => {
      const host = new Host('one')
      const [a, b] = [open(host), open(host)]
      const fenceFloor = cause === 'floor' ? BigInt(host.at + host.wallOffset + 30 * MINUTE) * 1_000n : 0n
      const first = longClaim({ minHoldMs: 50 * MINUTE, fenceFloor })
      await a.acquire(first, call())
      await a.release(first, { ...call(), keepMs: 50 * MINUTE })
      if (cause === 'step') host.wallOffset -= 30 * MINUTE
      host.at += 50 * MINUTE - 1
      assert.equal(await retryAfter(b), 1)
      host.at += 1
      assert.equal(await kind(b), 'granted', cause)
    })
})
