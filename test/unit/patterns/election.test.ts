import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  createLeases,
  type Election,
  type Leader,
  type Lease,
  StoreUnavailableError,
  sleep,
} from '../../../src/index.js'
import { type Fixture, fixture, settling } from '../../support/core/fixture.js'

/** Leads until the signal aborts, and then rejects, as `fetch` would. */
const lead = ({ signal }: Lease) =>
  new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)))

/** Defines a test that must emit exactly these warnings. */
function onElection(name: string, body: (f: Fixture) => Promise<void>, expected: string[] = []): void {
  test(name, async () => {
    const codes: string[] = []
    const f = fixture({ onWarning: ({ code }) => codes.push(code) })
    await body(f)
    await f.end()
    assert.deepEqual(codes, expected)
  })
}

onElection('resign renews until the callback returns, then hands over', async ({ leases, env, advance, runUntil }) => {
  const log: string[] = []
  const first = leases.elect('k', async (lease) => {
    await lead(lease).catch(() => log.push(`aborted, isLeader ${first.isLeader}`))
    await sleep(env.clock, 3_000)
    log.push(`returned, held ${lease.held}`)
  })
  const second = leases.elect('k', (lease) => log.push('second') && lead(lease))
  await advance(5_000)
  assert.deepEqual([first.isLeader, second.isLeader], [true, false])
  await runUntil(first.resign())
  await advance(1_000)
  assert.deepEqual(log, ['aborted, isLeader false', 'returned, held true', 'second'])
  await runUntil(second.stop())
  await advance(1_000)
  assert.ok(first.isLeader)
})

onElection(
  'B114: campaigns through outages and keeps the process alive until stopped',
  async ({ leases, store, env }) => {
    const fences: bigint[] = []
    store.fail('none')
    const election = leases.elect('k', (lease) => fences.push(lease.fence) && lead(lease))
    for (const isUp of [false, true, false, true]) {
      if (isUp) store.heal()
      else store.fail('none')
      for (let i = 0; i < 100; i++) {
        await env.advance(200)
        assert.ok(env.clock.keptAliveBy > 0)
      }
      assert.equal(election.isLeader, isUp)
    }
    assert.equal(new Set(fences).size, 2)
    assert.ok(store.count('acquire') < 60)
    env.clock.block(1_000)
    assert.equal(election.isLeader, false)
    await env.runUntil(election.stop())
    assert.equal(env.clock.keptAliveBy, 0)
  },
  ['HOLDFAST_ELECTION_RETRY', 'HOLDFAST_STORE_FAILING'],
)

onElection(
  'callbacks that end at once back off, and their errors are reported',
  async ({ leases, advance }) => {
    const counts = { released: 0, errors: 0 }
    const fail = () => assert.fail('broken')
    leases.elect('a', (lease) => ++counts.released && lease.release())
    leases.elect('b', { onError: () => counts.errors++ }, fail)
    leases.elect('c', fail)
    leases.elect('d', { onError: async () => fail() }, fail)
    await advance(30_000)
    for (const count of Object.values(counts)) assert.ok(count > 5 && count < 20, `${count} terms`)
  },
  ['HOLDFAST_ELECTION_ERROR', 'HOLDFAST_ELECTION_ERROR'],
)

onElection('B189: a blocked renewal does not delay the end of a term', async ({ leases, store, advance }) => {
  const terms: Lease[] = []
  const election = leases.elect('k', (lease) => terms.push(lease) && lead(lease))
  store.delayReplies(2_000, 'renew')
  await advance(990)
  assert.deepEqual([election.isLeader, terms[0]?.signal.reason.reason], [false, 'expired'])
  store.heal()
  await advance(3_000)
  assert.deepEqual(
    terms.map(({ held }) => held),
    [false, true],
  )
})

for (const method of ['stop', 'resign'] as const) {
  onElection(`the callback can await ${method}()`, async ({ leases, env, ownerOf }) => {
    const held: boolean[] = []
    const nested = async (depth: number): Promise<void> => {
      await sleep(env.clock, 1)
      await (depth === 0 ? election[method]() : nested(depth - 1))
    }
    const election = leases.elect('k', async (lease) => {
      await nested(20)
      held.push(lease.held)
    })
    await env.advance(100)
    assert.deepEqual([held, ownerOf('k')], [[true], null])
    await env.advance(600)
    assert.equal(held.length, method === 'stop' ? 1 : 2)
  })
}

onElection('a callback that starts a timer and returns leads until its term is ended', async (f) => {
  const running = new Set<Lease>()
  let terms = 0
  const start = (lease: Lease) => {
    terms++
    running.add(lease)
    lease.signal.addEventListener('abort', () => running.delete(lease))
  }
  const elections = [f.leases, f.leases, f.others].map((leases) => leases.elect('k', start))
  const leaders = () => elections.filter(({ isLeader }) => isLeader)
  const endings = [
    () => leaders()[0].resign(),
    () => [...running][0].release(),
    () => f.others.revoke('k', { force: true }),
    () => Promise.all(elections.map((election) => election.stop())),
  ]
  for (const [index, end] of endings.entries()) {
    await f.advance(60_000)
    assert.deepEqual([terms, running.size, leaders().length], [index + 1, 1, 1])
    assert.ok(f.env.clock.keptAliveBy > 0)
    await f.runUntil<unknown>(end())
  }
  assert.deepEqual([running.size, f.ownerOf('k')], [0, null])
})

for (const method of ['stop', 'resign'] as const) {
  onElection(
    `after ${method}(), the key stays held until a slow callback returns`,
    async ({ leases, others, env }) => {
      const log: string[] = []
      const first = leases.elect('k', async (lease) => {
        await sleep(env.clock, 120_000)
        log.push(`returned, valid ${lease.remainingMs > 0}`)
      })
      await env.advance(10)
      others.elect('k', () => log.push('second'))
      void first[method]()
      await env.advance(125_000)
      assert.deepEqual(log, ['returned, valid true', 'second'])
    },
    ['HOLDFAST_ELECTION_DRAIN'],
  )
}

const GOES_ON: Record<string, (lease: Lease) => boolean> = {
  held: (lease) => lease.held,
  'assertHeld()': (lease) => lease.assertHeld() === undefined,
}
for (const [name, goesOn] of Object.entries(GOES_ON)) {
  onElection(
    `a loop that checks only ${name} ends once it is overdue, and holds the key until then`,
    async ({ leases, env, ownerOf }) => {
      const election = leases.elect('k', async (lease) => {
        while (goesOn(lease)) await sleep(env.clock, 3_000)
      })
      await env.advance(10)
      await env.runUntil(election.stop())
      await env.advance(1_000)
      assert.notEqual(ownerOf('k'), null)
      await env.advance(1_000)
      assert.deepEqual([ownerOf('k'), env.clock.keptAliveBy], [null, 0])
    },
    ['HOLDFAST_ELECTION_DRAIN'],
  )
}

const WAITS_FOR_ITSELF: Record<string, (election: Election) => Promise<unknown>> = {
  'stop()': (election) => election.stop(),
  'resign()': (election) => election.resign(),
  stopped: (election) => Promise.all([election.stop(), election.stopped]),
}
for (const [name, wait] of Object.entries(WAITS_FOR_ITSELF)) {
  onElection(
    `a callback that waits for ${name} by way of a timer returns, and holds the key until then`,
    async ({ leases, env, ownerOf }) => {
      const held: boolean[] = []
      const election = leases.elect('k', async (lease) => {
        await new Promise((resolve) => env.clock.timer(1, () => void wait(election).then(resolve)))
        held.push(lease.remainingMs > 0)
      })
      await env.advance(10_100)
      assert.deepEqual([held, ownerOf('k')], [[true], null])
    },
    ['HOLDFAST_ELECTION_DRAIN'],
  )
}

onElection(
  'a callback that never returns keeps the key until the lease is lost, or until close()',
  async ({ leases, others, env, ownerOf }) => {
    const terms: Lease[] = []
    const election = leases.elect('k', (lease) => terms.push(lease) && new Promise(() => {}))
    for (const end of [() => others.revoke('k', { force: true }), () => leases.close({ drainMs: 5_000 })]) {
      await env.advance(5_000)
      await env.runUntil(election.resign())
      await env.advance(60_000)
      assert.ok(terms.at(-1)?.remainingMs)
      await env.runUntil<unknown>(end())
    }
    await env.runUntil(election.stopped)
    assert.deepEqual([terms.length, ownerOf('k'), env.clock.keptAliveBy], [2, null, 0])
  },
  ['HOLDFAST_ELECTION_DRAIN'],
)

onElection(
  'drainMs bounds a callback that ignores its signal',
  async ({ leases, env, ownerOf }) => {
    const election = leases.elect('k', { drainMs: 2_000 }, () => new Promise(() => {}))
    await env.advance(10)
    await env.runUntil(election.stop())
    assert.deepEqual([env.clock.now(), ownerOf('k')], [2_010, null])
  },
  ['HOLDFAST_ELECTION_DRAIN'],
)

onElection(
  'a callback that outlasts drainMs leaves the key taken for the lock delay',
  async ({ store, others, env }) => {
    const leases = createLeases(store, { environment: env, lockDelayMs: 500, onWarning() {} })
    const election = leases.elect('k', { drainMs: 2_000 }, () => new Promise(() => {}))
    await env.advance(10)
    await env.runUntil(election.stop())
    assert.equal((await env.runUntil(others.tryRun('k', () => {}))).ran, false)
    await env.advance(500)
    assert.equal((await env.runUntil(others.tryRun('k', () => {}))).ran, true)
  },
)

onElection('stopping at any point of the start leaves nothing held', async ({ leases, runUntil, advance, ownerOf }) => {
  for (let ticks = 0; ticks < 12; ticks++) {
    const controller = new AbortController()
    if (ticks === 0) controller.abort()
    const election = leases.elect('k', { signal: controller.signal }, lead)
    for (let i = 1; i < ticks; i++) await null
    controller.abort()
    await advance(1)
    assert.equal(ownerOf('k'), null)
    await runUntil(election.stop())
  }
})

onElection('close stops elections quietly, within its own drain period', async ({ leases, env, ownerOf }) => {
  let wasHeld = false
  leases.elect('k', async (lease) => {
    lease.signal.addEventListener('abort', () => void leases.close())
    await lead(lease).catch(() => sleep(env.clock, 14_000))
    wasHeld = lease.held
  })
  leases.elect('k', lead)
  leases.elect('stuck', () => new Promise(() => {}))
  await env.advance(10)
  await env.runUntil(leases.close({ drainMs: 25_000 }))
  assert.deepEqual([wasHeld, ownerOf('k'), ownerOf('stuck'), env.clock.keptAliveBy], [true, null, null, 0])
  assert.throws(() => leases.elect('k', lead), { code: 'ERR_LEASE_CLOSED' })
})

onElection(
  'leaders reports changes through an outage, until close',
  async ({ leases, others, store, advance }) => {
    const seen: (Leader | null)[] = []
    const follow = async () => {
      for await (const leader of leases.leaders('k')) seen.push(leader)
    }
    const following = settling(follow())
    await advance(1_000)
    const first = await others.acquire('k', { label: 'a' })
    await advance(1_000)
    store.fail('none')
    await assert.rejects(follow(), StoreUnavailableError)
    await first.release()
    const second = await others.acquire('k', { label: 'a', minHoldMs: 20_000 })
    await advance(3_000)
    store.heal()
    await advance(3_000)
    await second.release()
    await advance(1_000)
    await leases.close()
    await advance(0)
    assert.deepEqual(seen, [null, { label: 'a', fence: first.fence }, { label: 'a', fence: second.fence }, null])
    assert.equal(following.state, 'resolved')
  },
  ['HOLDFAST_LEADER_UNKNOWN'],
)

onElection('invalid arguments throw instead of being retried', async ({ leases }) => {
  for (const options of [{ ttlMs: 0 }, { drainMs: -1 }, { onError: 1 }, { waitMs: 1 }])
    assert.throws(() => leases.elect('k', options as never, lead), new RegExp(Object.keys(options).join()))
  assert.throws(() => leases.elect('', lead), RangeError)
  await assert.rejects(leases.leaders('k', { pollMs: 0 }).next(), RangeError)
})

onElection('a candidate does not lead if its lease expires between the grant and the callback', async (f) => {
  const stopObserving = f.leases.observe(({ type }) => {
    if (type !== 'acquired') return
    stopObserving()
    f.env.clock.block(2_000)
  })
  const terms: boolean[] = []
  const election = f.leases.elect('k', (lease) => terms.push(lease.held) && lead(lease))
  const first = election.firstResult.then(() => election.isLeader)
  await f.advance(3_000)
  assert.deepEqual([terms, await first], [[true], true])
})
