import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { createLeases, sleep } from '../../../src/index.js'
import { decide, NO_MEMORY, shareOf } from '../../../src/patterns/distribution/decide.js'
import { MAX_KEYS, MAX_REPLICAS } from '../../../src/patterns/distribution/roster-format.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { Fleet, range, sum } from '../../support/swarm-simulation/fleet.js'

const MINUTE = 60_000
const ROSTER = { namespace: 'default', name: 't#holdfast-roster' }
const CALL = { signal: new AbortController().signal }
const refuse = () => Promise.reject(new Error('refused'))
const membersOf = (loads, limits = []) => loads.map((load, i) => ({ id: `${i}`, load, limit: limits[i] ?? MAX_KEYS }))
const peekRoster = (fleet) => fleet.server.memory.connect().peekRecord(ROSTER, CALL)

async function writeRoster(fleet, value: string) {
  const store = fleet.server.memory.connect()
  const leases = createLeases(store, { environment: fleet.root })
  const write = ({ owner, fence, ttlMs }) =>
    store.writeRecord(
      { key: ROSTER, owner, fence, ttlMs, lockDelayMs: 0, fenceFloor: 0n },
      { value, retainMs: 1e9 },
      CALL,
    )
  await fleet.root.runUntil(leases.run(ROSTER.name, write))
}

describe('the decision', () => {
  const shares = (total, members) => members.map((me) => shareOf({ me, members, total }))

  test('shares add up, respect limits, and leave the remainder where it is', () => {
    assert.deepEqual(shares(10, membersOf([0, 0, 0])), [4, 3, 3])
    assert.deepEqual(shares(10, membersOf([3, 3, 4])), [3, 3, 4])
    assert.deepEqual(shares(60, membersOf([0, 0, 0, 0], [100, 5, 10, 100])), [23, 5, 10, 22])
    assert.deepEqual(shares(60, membersOf([0, 0, 9], [10, 20, 0])), [10, 20, 0])
  })

  /** Returns the seconds at which the first of two replicas gives up keys. */
  function moves(seconds: number, loadsAt: (second: number, lastMove: number) => number[]) {
    const times = []
    let memory = NO_MEMORY
    for (let second = 0; second < seconds; second++) {
      const loads = loadsAt(second, times.at(-1) ?? -Infinity)
      const members = membersOf(loads)
      const view = { me: members[0], members, total: sum(loads), room: 9, free: [], rebalanceAfterMs: 15_000 }
      const decision = decide({ ...view, now: second * 1_000 }, memory)
      memory = decision.memory
      if (decision.giveUp > 0) times.push(second)
    }
    return times
  }

  test('while keys come back, the wait grows to a limit, even if the list keeps changing', () => {
    const times = moves(10_000, (second) => [20 + (second % 7), 0])
    assert.deepEqual(
      times.map((time, index) => time - (times[index - 1] ?? -1) - 1),
      [15, 60, 240, 960, 3_840, 3_840],
    )
  })

  test('after a rebalance that has worked, the next waits no longer', () => {
    const times = moves(400, (second, lastMove) => (lastMove < second - (second % 100) ? [14, 6] : [10, 10]))
    assert.deepEqual(times, [15, 115, 215, 315])
  })
})

describe('replicas', () => {
  test('a start, a join, a leave, a kill and a deploy each end even, with the fewest moves', async () => {
    const fleet = await Fleet.of(5, 60)
    assert.deepEqual([fleet.loads(), fleet.counts.starts], [[12, 12, 12, 12, 12], 60])
    const steps = [
      [() => void fleet.join(), 18_000, 10],
      [() => void fleet.leave(), 1_500, 10],
      [() => fleet.kill(), 12_000, 12],
      [() => fleet.deploy(), 0, 60],
    ] as const
    for (const [act, withinMs, least] of steps) {
      const { starts } = await fleet.during(async () => {
        await act()
        await fleet.run(withinMs)
      })
      assert.deepEqual([fleet.isEven, starts], [true, least], String(act))
    }
    assert.deepEqual([fleet.overlaps, fleet.warnings], [0, []])
  })

  test('rest, a deploy, and a key that is revoked, added or removed need no scan by every replica', async () => {
    const options = { ttlMs: 600_000, rebalanceAfterMs: Infinity }
    const fleet = await Fleet.of(10, 500, options)
    const callsAfter = async (act) => (await fleet.during(() => Promise.all([act(), fleet.run(20_000)]))).calls
    const idle = await callsAfter(() => {})
    assert.ok(idle <= 3 * 10 * 20, `${idle} idle calls`)
    const changes = {
      revoked: () => void fleet.client().leases.revoke('t:k7'),
      added: () => fleet.keys.push('new'),
      removed: () => fleet.keys.shift(),
    }
    for (const [name, change] of Object.entries(changes)) {
      const calls = await callsAfter(change)
      assert.ok(calls < idle + 100 && sum(fleet.loads()) === fleet.keys.length, `${name}: ${calls} calls`)
    }
    const { calls } = await fleet.during(() => fleet.deploy(options))
    assert.ok(calls <= 40 * 500, `${calls} calls in a deploy`)
  })

  test('rebalanceAfterMs: Infinity moves no working key, but free keys are still taken', async () => {
    const options = { rebalanceAfterMs: Infinity }
    const fleet = await Fleet.of(1, 6, options)
    fleet.join(options)
    await fleet.run(5 * MINUTE)
    assert.deepEqual([fleet.loads(), fleet.counts.stops], [[6, 0], 0])
    void fleet.leave()
    await fleet.run(2_000)
    assert.deepEqual(fleet.loads(), [6])
  })

  test('maxKeys is kept, and keys that fit nowhere cause a warning', async () => {
    const fleet = await Fleet.of(1, 10, { maxKeys: 4 })
    await fleet.run(MINUTE)
    assert.deepEqual([fleet.loads(), fleet.codes], [[4], ['HOLDFAST_DISTRIBUTION_FULL']])
    assert.match(fleet.warnings[0].message, /"t" has no working owner for 6 of its 10 keys/)
    fleet.join()
    await fleet.run(5_000)
    assert.deepEqual(fleet.loads(), [4, 6])
  })

  test('a key that the application has locked causes a warning, and is taken after the release', async () => {
    const fleet = await Fleet.of(2, 100, { ttlMs: 600_000 })
    const lock = await fleet.root.runUntil(fleet.client().leases.acquire('t:new'))
    fleet.keys.push('new')
    await fleet.run(5 * MINUTE)
    assert.deepEqual(fleet.codes, Array(2).fill('HOLDFAST_DISTRIBUTION_UNOWNED'))
    void lock.release()
    await fleet.run(32_000)
    assert.ok(fleet.isEven)
  })

  test('a key that the store keeps refusing causes a warning with the error, and so does a later one', async () => {
    const fleet = new Fleet(range(4))
    let refused = 't:k3'
    const { open } = fleet
    fleet.open = (environment) => {
      const store = open(environment)
      return { ...store, acquire: (ref, call) => (ref.key.name === refused ? refuse() : store.acquire(ref, call)) }
    }
    fleet.join({ ttlMs: 600_000 })
    await fleet.run(2 * MINUTE)
    assert.deepEqual(fleet.codes, ['HOLDFAST_DISTRIBUTION_UNOWNED'])
    assert.match(fleet.warnings[0].message, /1 of its 4 keys.*refused/)
    refused = 't:new'
    await fleet.run(10 * MINUTE)
    fleet.keys.push('new')
    await fleet.run(2 * MINUTE)
    assert.deepEqual([fleet.loads(), fleet.codes], [[4], Array(2).fill('HOLDFAST_DISTRIBUTION_UNOWNED')])
  })

  test('while a surplus is slow to stop, no further keys are given up', async () => {
    const fleet = await Fleet.of(1, 20, { stopMs: 90_000 })
    fleet.join()
    await fleet.run(3 * MINUTE)
    assert.deepEqual([fleet.loads(), fleet.counts.stops], [[10, 10], 10])
  })

  test('after the store has lost its data, no key starts while its former owner runs', async () => {
    const fleet = await Fleet.of(5, 50, { ttlMs: 30_000 })
    fleet.server.forget()
    await fleet.run(30_000)
    assert.deepEqual([fleet.overlaps, fleet.isEven, fleet.counts.starts], [0, true, 100])
  })

  test('stop(), close() and the signal leave nothing behind, also when a function calls stop()', async () => {
    for (const how of ['stop', 'close', 'drain', 'signal', 'inside']) {
      const fleet = new Fleet(range(5))
      const controller = new AbortController()
      const work = async (key, _lease, clock) => {
        if (how !== 'inside' || key !== 'k3') return
        await sleep(clock, 2_000)
        await handle.stop()
      }
      const { handle, leases, clock } = fleet.join({ signal: controller.signal, work })
      await fleet.run(4_000)
      assert.deepEqual(handle.heldKeys().sort(), range(5))
      if (how === 'stop') await fleet.root.runUntil(handle.stop())
      else if (how === 'close') await fleet.root.runUntil(leases.close())
      else if (how === 'drain') await fleet.root.runUntil(leases.close({ drainMs: MINUTE }))
      else {
        if (how === 'signal') controller.abort()
        await fleet.run(1_000)
      }
      assert.ok(fleet.root.scheduler.now <= 5_000, how)
      const { replicas } = JSON.parse((await peekRoster(fleet))[0])
      assert.deepEqual([await fleet.held(), replicas, fleet.warnings, clock.keptAliveBy], [[], [], [], 0], how)
    }
  })

  test('a function that is slow to stop keeps its key, and delays no other', async () => {
    const fleet = new Fleet(range(10))
    const old = fleet.join({ work: (key, _lease, clock) => key === 'k0' && sleep(clock, 14_000) })
    await fleet.run(4_000)
    fleet.join()
    await fleet.run(4_000)
    void fleet.leave(old)
    await fleet.run(2_000)
    assert.deepEqual(fleet.loads(), [9])
    await fleet.run(9_000)
    assert.deepEqual([fleet.loads(), fleet.overlaps], [[10], 0])
  })
})

describe('functions that fail', () => {
  test('after one failure, the key starts again in the same replica', async () => {
    const [errors, failed] = [[], new Set()]
    const work = (key) => !failed.has(key) && failed.add(key) && refuse()
    const fleet = await Fleet.of(2, 4, { work, onError: (error, key) => errors.push(`${key} ${error.message}`) })
    assert.deepEqual([fleet.loads(), fleet.counts.starts], [[2, 2], 8])
    assert.deepEqual(errors.sort(), ['k0 refused', 'k1 refused', 'k2 refused', 'k3 refused'])
  })

  test('a key that fails everywhere is tried ever more rarely, moves no other, and causes a warning', async () => {
    const fleet = await Fleet.of(3, 31, { work: (key) => key === 'k0' && refuse(), onError() {} })
    await fleet.run(2 * MINUTE)
    const { starts, stops } = await fleet.during(() => fleet.run(2 * MINUTE))
    assert.deepEqual([fleet.loads(range(30, 1)), stops], [[10, 10, 10], 0])
    assert.ok(starts > 0 && starts <= 24, `${starts} tries`)
    assert.match(
      fleet.warnings[0].message,
      /no working owner for 1 of its 31 keys. The function keeps failing for "k0"/,
    )
  })

  test('a key that fails slowly everywhere does not keep the replicas scanning', async () => {
    const work = (key, _lease, clock) => key === 'k7' && sleep(clock, 10_000).then(refuse)
    const fleet = await Fleet.of(5, 300, { work, ttlMs: 600_000, onError() {} })
    await fleet.run(2 * MINUTE)
    const { calls, stops } = await fleet.during(() => fleet.run(10 * MINUTE))
    assert.ok(stops === 0 && calls <= 10 * 5 * 600, `${calls} calls, ${stops} stops`)
  })

  test('the keys of a replica on which all fail go to the others', async () => {
    const fleet = await Fleet.of(2, 12)
    fleet.join({ work: refuse, onError() {} })
    const { stops } = await fleet.during(() => fleet.run(4 * MINUTE))
    assert.equal(sum(fleet.loads()), 12)
    assert.ok(stops <= 12, `${stops} working keys were stopped`)
  })

  test('many keys that fail or ignore their signal give one warning each, about the distribution', async () => {
    const work = (key) => (key < 'k5' ? refuse() : new Promise(() => {}))
    const fleet = await Fleet.of(1, 100, { work })
    await fleet.root.runUntil(fleet.replicas[0].handle.stop())
    assert.deepEqual(fleet.codes, ['HOLDFAST_DISTRIBUTION_ERROR', 'HOLDFAST_DISTRIBUTION_DRAIN'])
    for (const { message } of fleet.warnings) assert.match(message, /^(?!.*leader).*distribution "t"/)
  })
})

describe('the list', () => {
  test('refresh() in one replica starts and stops keys in all', async () => {
    const fleet = await Fleet.of(3, 9, { refreshMs: 60 * MINUTE })
    fleet.keys = range(12, 3)
    await fleet.replicas[0].handle.refresh()
    await fleet.run(4_000)
    assert.deepEqual([sum(fleet.loads()), sum(fleet.loads(range(3)))], [12, 0])
  })

  test('a list that fails, hangs, is too long or is empty once stops no key', async () => {
    const answers = [
      refuse,
      () => undefined,
      () => [1],
      () => range(MAX_KEYS + 1),
      () => [],
      () => new Promise(() => {}),
    ]
    const errors = []
    let next: unknown
    const list = () => (next ? next() : fleet.keys)
    const fleet = new Fleet(range(4))
    const { handle } = fleet.join({ list, onError: (error) => errors.push(error.message) })
    await fleet.run(4_000)
    for (const answer of answers) {
      next = answer
      void handle.refresh()
      next = undefined
      await fleet.run(12_000)
    }
    assert.deepEqual([fleet.loads(), fleet.counts.stops, errors.length], [[4], 0, 4])
    assert.match(errors[3], /at most 20000 keys/)
    fleet.keys = []
    await fleet.run(MINUTE)
    assert.deepEqual(handle.heldKeys(), [])
  })

  test('a list that hangs is reported, and the changes of other replicas do not call it again', async () => {
    let calls = 0
    const list = () => (calls++ === 0 ? range(4) : new Promise(() => {}))
    const fleet = await Fleet.of(1, 4, { refreshMs: 1_000 })
    fleet.join({ list })
    for (const key of range(50, 4)) {
      fleet.keys.push(key)
      await fleet.run(1_000)
    }
    assert.equal(calls, 3)
    const neverAnswered = await Fleet.of(1, 4, { list })
    await neverAnswered.run(MINUTE)
    for (const { warnings } of [fleet, neverAnswered]) assert.match(warnings[0].message, /has not answered for/)
  })

  test('after an error or an empty answer, the list is asked again soon, whatever refreshMs is', async () => {
    const answers = [refuse, () => range(2)]
    const fleet = await Fleet.of(1, 2, { list: () => answers.shift()?.() ?? [], refreshMs: 60 * MINUTE })
    await fleet.run(10_000)
    assert.deepEqual(fleet.loads(), [2])
    await fleet.replicas[0].handle.refresh()
    await fleet.run(12_000)
    assert.deepEqual(fleet.loads(), [0])
  })

  test('refresh() stops waiting for a list that hangs, after 30 seconds or at stop()', async () => {
    const fleet = await Fleet.of(1, 2, { list: () => new Promise(() => {}), onError() {} })
    const [{ handle }] = fleet.replicas
    let settled = 0
    void handle.refresh().then(() => settled++)
    await fleet.run(31_000)
    assert.equal(settled, 1)
    void handle.refresh().then(() => settled++)
    await fleet.root.runUntil(handle.stop())
    assert.equal(settled, 2)
  })

  test('a passing error does not hide a later one, which is repeated every ten minutes', async () => {
    const answers = [refuse, () => range(2)]
    const fleet = await Fleet.of(1, 2, { list: () => answers.shift()?.() ?? [1, 2] })
    await fleet.run(25 * MINUTE)
    const errors = fleet.warnings.map(({ message }) => /refused|the number 1. Convert it/.exec(message)?.[0])
    assert.deepEqual(errors, ['refused', 'the number 1. Convert it', 'the number 1. Convert it'])
  })

  test('a late answer does not replace a newer one', async () => {
    const late = Promise.withResolvers()
    const answers = [late.promise]
    const fleet = await Fleet.of(1, 2, { list: () => answers.shift() ?? range(2), refreshMs: MINUTE })
    await fleet.replicas[0].handle.refresh()
    late.resolve(['old'])
    await fleet.run(5_000)
    assert.deepEqual(fleet.replicas[0].handle.heldKeys().sort(), range(2))
  })

  test('an unusable key is skipped and reported', async () => {
    for (const bad of ['', null, 'x'.repeat(1_023), 'x#holdfast-history']) {
      const fleet = await Fleet.of(1, 3, { list: [...range(3), bad] })
      assert.deepEqual([fleet.loads(), fleet.codes], [[3], ['HOLDFAST_DISTRIBUTION_ERROR']])
      assert.match(fleet.warnings[0].message, /skipped 1 of 4 keys: each key must/)
    }
  })

  test('a deploy that replaces the whole list leaves no new key without an owner', async () => {
    const fleet = await Fleet.of(3, 90, { list: range(90) })
    fleet.keys = range(30, 70)
    await fleet.deploy({ list: fleet.keys })
    await fleet.run(5_000)
    assert.equal(sum(fleet.loads()), 30)
  })
})

describe('the roster', () => {
  test('it has the documented form, lasts while it is used, and then expires', async () => {
    const fleet = await Fleet.of(1, 3, { ttlMs: 3_600_000, refreshMs: 3_600_000 })
    const [first] = await peekRoster(fleet)
    assert.match(
      first,
      /^{"roster":1,"order":\d+,"created":\d+,"keys":3,"replicas":\[{"id":"\d{9}","load":3,"limit":20000}]}$/,
    )
    await fleet.run(6.1 * 60 * MINUTE)
    assert.notEqual((await peekRoster(fleet))[0], first)
    await fleet.root.runUntil(fleet.leave())
    await fleet.run(25 * 60 * MINUTE)
    assert.deepEqual(await peekRoster(fleet), [])
  })

  test('a damaged one is replaced, and one of a later version is left alone', async () => {
    for (const [value, load] of [
      ['{"roster":1,"replicas":[null]}', 3],
      ['x', 3],
      ['{"roster":2}', 0],
    ] as const) {
      const fleet = new Fleet(range(3))
      await writeRoster(fleet, value)
      fleet.join()
      await fleet.run(15_000)
      assert.deepEqual([fleet.loads(), (await peekRoster(fleet))[0] === value], [[load], load === 0])
      if (load === 0) assert.match(fleet.warnings[0].message, /a newer version of holdfast/)
    }
  })

  test('the most replicas fit in a record, and one more waits for a place', async () => {
    const fleet = new Fleet(range(3))
    const ids = Array.from({ length: MAX_REPLICAS }, (_, index) => String(1e8 + index))
    const replicas = ids.map((id) => ({ id, load: MAX_KEYS, limit: MAX_KEYS }))
    const value = JSON.stringify({ roster: 1, order: 1e13, created: 1e13, keys: MAX_KEYS, replicas })
    assert.ok(value.length <= 8_192)
    await writeRoster(fleet, value)
    const seats = fleet.client().leases.acquireAll(ids.map((id) => `${ROSTER.name}-${id}`))
    await fleet.root.runUntil(seats)
    fleet.join()
    await fleet.run(10_000)
    assert.deepEqual([fleet.loads(), fleet.codes], [[0], ['HOLDFAST_DISTRIBUTION_FULL']])
    void (await seats).release()
    await fleet.run(5_000)
    assert.deepEqual(fleet.loads(), [3])
  })
})

test('bad arguments, and a store without records, are refused at once', async () => {
  await using leases = createLeases(memoryStore())
  const work = () => {}
  const calls = [
    [/name must be a non-empty/, '', ['a'], work],
    [/name must not contain the reserved/, 'n#holdfast-roster', ['a'], work],
    [/keys must be an array/, 'n', 'abc', work],
    [/but got a promise/, 'n', Promise.resolve([]), work],
    [/each key must be a string/, 'n', [1], work],
    [/at most 20000 keys/, 'n', range(MAX_KEYS + 1), work],
    [/work must be/, 'n', ['a']],
    [/maxKeys must be/, 'n', ['a'], { maxKeys: 0 }, work],
    [/rebalanceAfterMs must be .* or Infinity/, 'n', ['a'], { rebalanceAfterMs: -1 }, work],
    [/unknown option "waitMs"/, 'n', ['a'], { waitMs: 1 }, work],
  ]
  for (const [message, ...args] of calls) assert.throws(() => leases.distribute(...args), message)
  await using plain = createLeases({ ...new Fleet([]).server.memory.connect(), peekRecord: undefined })
  assert.throws(() => plain.distribute('n', ['a'], work), { code: 'ERR_LEASE_UNSUPPORTED' })
})
