import assert from 'node:assert/strict'
import { test } from 'node:test'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { casWorld } from '../../support/cas/server.js'
import { checkTurns, UNEQUAL } from '../../support/cas/unequal.js'
import { plainClaim } from '../../support/core/claims.js'

const call = { signal: new AbortController().signal }
const key = { namespace: 'default', name: 'k' }
const times = <T>(length: number, each: (index: number) => T) => Array.from({ length }, (_, index) => each(index))

/** Repeats `step` until the returned function is called. */
function loop(step: () => Promise<unknown>) {
  let isStopped = false
  const done = (async () => {
    while (!isStopped) await step()
  })()
  return () => {
    isStopped = true
    return done
  }
}

test("a holder's writes meet no conflict from waiters or from its own concurrent calls", async () => {
  const { server, store, client, run, pause } = casWorld()
  await run(async () => {
    const holder = store()
    const claim = plainClaim('owner', { key, ttlMs: 3_000 })
    const held = { ...claim, fence: (await holder.acquire(claim, call)).fence }
    const waiting = times(10, () => client().run('k', () => {}))
    const write = async () =>
      assert.equal((await holder.writeRecord(held, { value: 'v', retainMs: 1_000 }, call)).kind, 'written')
    const stops = times(3, () => loop(write))
    for (let n = 0; n < 20; n++) {
      await pause(1_010)
      assert.equal((await holder.renew(held, call)).kind, 'renewed')
    }
    const [, released] = await Promise.all([Promise.all(stops.map((stop) => stop())), holder.release(held, call)])
    assert.equal(released.kind, 'released')
    assert.equal(server.requests.filter(({ conflict }) => conflict).length, 0)
    await Promise.all(waiting)
  })
})

test("an unanswered call does not block its holder's next one", async () => {
  const { server, store, run } = casWorld()
  const { read } = server.connect(60)
  let reads = 0
  const holder = store(60, { read: (...args) => (++reads === 2 ? new Promise(() => {}) : read(...args)) })
  await run(async () => {
    const claim = plainClaim('owner', { key, ttlMs: 3_000 })
    const held = { ...claim, fence: (await holder.acquire(claim, call)).fence }
    void holder.renew(held, call)
    assert.equal((await holder.renew(held, call)).kind, 'renewed')
  })
})

test('of simultaneous callers that do not wait, exactly one gets a free key', async () => {
  const { client, run } = casWorld()
  const clients = times(12, (n) => client(n % 2 ? 60 : 61))
  await run(async () => {
    for (let round = 0; round < 20; round++) {
      const leases = await Promise.all([...clients, ...clients].map((each) => each.tryAcquire('k')))
      assert.equal(leases.filter(Boolean).length, 1)
      await leases.find(Boolean).release()
    }
  })
})

test('running out of rounds is an error, not `held`', async () => {
  const { store, run } = casWorld()
  const attempt = () => store(60, { write: async () => false }).acquire(plainClaim('owner', { key }), call)
  await assert.rejects(run(attempt), { name: 'StoreError', effect: 'unknown', message: /changed concurrently/ })
})

for (const [busyMs, waiterMs, holdMs, method, resolutionMs] of [
  [60, 60, 0, 'run', 0],
  [60, 60, 5_000, 'run', 1_000],
  [4, 100, 0, 'run', 1_000],
  [4, 60, 20, 'tryRun', 0],
] as const) {
  test(`a ${holdMs} ms ${method}() loop at ${busyMs} ms lets in a waiter at ${waiterMs} ms`, async (t) => {
    const { client, run, pause, now } = casWorld(`${busyMs} ${holdMs}`, resolutionMs)
    const [busy, waiter] = [client(busyMs), client(waiterMs)]
    const waits: number[] = []
    await run(async () => {
      const stop = loop(() => busy[method]('k', () => pause(holdMs)))
      for (let n = 0; n < 4; n++) {
        await pause(500)
        const startedAt = now()
        await waiter.run('k', { waitMs: 4_000 + 2 * holdMs }, () => waits.push(Math.round(now() - startedAt)))
      }
      await stop()
    })
    t.diagnostic(`waits: ${waits}`)
    assert.equal(waits.length, 4)
  })
}

test('under steady load, every process gets turns, whatever its distance', async (t) => {
  const { client, run, pause, now } = casWorld()
  const distances = [4, 4, 60, 60, 100]
  const longest = distances.map(() => 0)
  await run(async () => {
    const stops = distances.map((roundTripMs, n) => {
      const leases = client(roundTripMs)
      return loop(async () => {
        const startedAt = now()
        await leases.run('k', { waitMs: 15_000 }, () => pause(50))
        longest[n] = Math.max(longest[n], Math.round(now() - startedAt))
      })
    })
    await pause(60_000)
    await Promise.all(stops.map((stop) => stop()))
  })
  t.diagnostic(`longest waits: ${longest}`)
  assert.ok(longest.every((ms) => ms > 0 && ms < 15_000))
})

test('a call timeout that covers only two round trips is enough for a busy key', async () => {
  const { client, run } = casWorld()
  const leases = client(60, { callTimeoutMs: 150 })
  await run(async () => {
    for (let n = 0; n < 20; n++) assert.ok((await leases.tryRun('k', () => {})).ran)
  })
})

test('a waiter that has gone delays one caller, and gets nobody refused', async () => {
  const { server, store, client, run, pause, now } = casWorld()
  const [busy, gone] = [client(), store()]
  await run(async () => {
    for (const owner of ['a', 'b'])
      await busy.run('k', () => gone.acquire(plainClaim(owner, { key, queue: true }), call))
    assert.equal(server.entries.size, 2, 'the waiter has reserved a turn')
    let delays = 0
    for (let n = 0; n < 20; n++) {
      const startedAt = now()
      assert.ok((await busy.tryRun('k', () => pause(100))).ran)
      if (now() - startedAt > 500) delays++
    }
    assert.equal(delays, 1)
  })
})

test('a waiter for a long lease reads once or twice a second, and writes nothing', async () => {
  const { server, client, run, pause } = casWorld()
  await run(async () => {
    const lease = await client(60, { ttlMs: 600_000 }).acquire('k')
    const waiting = client().run('k', () => {})
    await pause(5_000)
    server.requests.length = 0
    await pause(60_000)
    assert.ok(server.requests.every(({ method }) => method === 'read'))
    assert.ok(server.requests.length > 50 && server.requests.length < 120, `${server.requests.length} reads`)
    await Promise.all([lease.release(), waiting])
  })
})

test('once(), its history and schedule() work at 60 ms', async () => {
  const { client, run, pause, warnings } = casWorld('jobs', 1_000)
  const replicas = times(3, () => client())
  await run(async () => {
    const results = await Promise.all(replicas.map((leases) => leases.once('a', { slot: 'x', waitMs: 9_000 }, () => 1)))
    assert.deepEqual(results.map(({ reason }) => reason).sort(), ['done', 'done', undefined])
    const planned: number[] = []
    const work = (_lease, { plannedAt }) => void planned.push(plannedAt.getTime())
    for (const leases of replicas) schedule(leases, 'b', { cron: '* * * * *' }, work)
    await pause(300_000)
    assert.deepEqual(
      planned,
      times(5, (n) => planned[0] + n * 60_000),
    )
    const { runs } = await replicas[0].history('b')
    assert.deepEqual(
      runs.map(({ outcome }) => outcome),
      times(5, () => 'succeeded'),
    )
    const listed = []
    for await (const job of replicas[1].jobs()) listed.push(job.key)
    assert.ok(listed.includes('b'))
    await Promise.all(replicas.map((leases) => leases.close()))
  })
  assert.deepEqual(warnings, [])
})

test('semaphores, read-write leases and adoption work at 60 ms', async () => {
  const { client, run, pause } = casWorld('shared', 1_000)
  const clients = times(4, () => client())
  /** Runs each function ten times in a row, and returns the combinations of them that ran together. */
  async function overlaps(runners: [string, (work) => Promise<unknown>][]) {
    const [active, seen] = [[] as string[], new Set<string>()]
    const repeat = async ([name, runner]) => {
      for (let n = 0; n < 10; n++)
        await runner(async () => {
          active.push(name)
          seen.add(active.toSorted().join(''))
          await pause(400)
          active.splice(active.indexOf(name), 1)
        })
    }
    await Promise.all(runners.map(repeat))
    return [...seen].sort()
  }
  await run(async () => {
    const wait = { waitMs: 20_000 }
    const permits = clients.map((each) => ['p', (work) => each.semaphore('s', { limit: 2 }).run(wait, work)])
    assert.deepEqual(await overlaps(permits), ['p', 'pp'])
    const modes = ['read', 'read', 'write', 'write']
    const locks = modes.map((mode, n) => [mode[0], (work) => clients[n].readWrite('rw')[mode].run(wait, work)])
    assert.deepEqual(await overlaps(locks), ['r', 'rr', 'w'])
    const lease = await clients[0].acquire('d', { life: 'outlives-process' })
    const adopted = await clients[1].adopt(await lease.detach())
    assert.deepEqual([adopted.fence, await clients[0].tryAcquire('d')], [lease.fence, null])
    await adopted.release()
  })
})

test('a leader that resigns hands over to a candidate that polls', async () => {
  const { client, run, pause } = casWorld()
  const leaders: number[] = []
  await run(async () => {
    const lead = (n) => (lease) => {
      leaders.push(n)
      return new Promise((resolve) => lease.signal.addEventListener('abort', resolve))
    }
    const elections = times(2, (n) => client().elect('k', { drainMs: 0 }, lead(n)))
    for (let n = 0; n < 12; n++) {
      await pause(20_000)
      await elections[leaders.at(-1)].resign()
    }
    await Promise.all(elections.map((election) => election.stop()))
  })
  assert.deepEqual(
    leaders.slice(0, 12),
    times(12, (n) => (leaders[0] + n) % 2),
  )
})

for (const [name, setup] of Object.entries({
  ...UNEQUAL,
  'a short wait': { holdMs: 100, ttlMs: 10_000, roundTripMs: 4, waitMs: 500, rounds: 20 },
  'a round trip of 1.2 s': { holdMs: 500, ttlMs: 2_000, roundTripMs: 1_200, waitMs: 20_000, rounds: 2 },
  'rivals that wait briefly': { holdMs: 50, ttlMs: 1_000, roundTripMs: 250, waitMs: 15_000, busyWaitMs: 200 },
  'a rival that does not wait': { holdMs: 200, ttlMs: 1_000, roundTripMs: 100, waitMs: 10_000, busyWaitMs: 0 },
}))
  test(`a waiter gets its turn despite ${name}`, async () => {
    for (const resolutionMs of [0, 1_000]) {
      const { client, run, pause } = casWorld(name, resolutionMs)
      const [busy, waiter] = [client(4, { ttlMs: setup.ttlMs }), client(setup.roundTripMs, { ttlMs: 40_000 })]
      await run(() => checkTurns(busy, waiter, pause, setup))
    }
  })

test('a waiter that insists and then dies gets no caller refused that does not wait', async () => {
  const { server, store, client, run, pause } = casWorld()
  const [busy, gone] = [client(4, { ttlMs: 1_000 }), store(4)]
  const insists = () => [...server.entries.values()].some(({ value }) => JSON.parse(value).reservation?.insists)
  const ask = () => gone.acquire(plainClaim('gone', { key, queue: true }), call)
  await run(async () => {
    for (let n = 0; n < 30; n++)
      assert.ok((await busy.tryRun('k', () => pause(200).then(() => insists() || ask()))).ran)
  })
  assert.ok(insists())
})

test('a reservation delays nobody once its wait has ended', async () => {
  const { server, store, client, run, pause, now } = casWorld()
  const [busy, gone] = [client(4), store(4)]
  await run(async () => {
    for (const owner of ['a', 'b'])
      await busy.run('k', () => gone.acquire(plainClaim(owner, { key, queue: true }), { ...call, waitMs: 300 }))
    assert.equal(server.entries.size, 2, 'the waiter has reserved a turn')
    const startedAt = now()
    for (let n = 0; n < 20; n++) await busy.run('k', () => pause(100))
    assert.ok(now() - startedAt < 2_300)
  })
})
