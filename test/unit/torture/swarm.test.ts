/** The swarm's lists of choices against the product's, and its verdicts on constructed rounds. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as choices from '../../../lab/soak/swarm/choices.js'
import { drawSite } from '../../../lab/soak/swarm/draw.js'
import { type Plan, ROUNDS_PER_SITE } from '../../../lab/soak/swarm/plan.js'
import { Progress } from '../../../lab/soak/swarm/progress.js'
import { judgeRound, untilConclusive } from '../../../lab/soak/swarm/round.js'
import { missedTimeout } from '../../../lab/soak/swarm/stalls.js'
import { missingTurns } from '../../../lab/soak/swarm/turns.js'
import { brokenLimits, unexplainedWarnings } from '../../../lab/soak/swarm/undisturbed.js'
import { History } from '../../../lab/torture/history.js'
import { LAUNCH_KINDS } from '../../../lab/torture/names.js'
import { ADAPTERS } from '../../../src/connect/store-url.js'
import { ACQUIRE_OPTIONS } from '../../../src/core/options.js'
import { createLeases } from '../../../src/leases.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { storeFactories, UNKNOWN, validOptions } from '../../support/core/store-factories.js'

/** These are only parsed. */
const URLS = {
  sqlite: 'sqlite:leases.db',
  redis: 'redis://localhost',
  'redis-sentinel': 'redis+sentinel://localhost/master',
  'redis-cluster': 'redis+cluster://localhost',
  postgres: 'postgres://localhost/db',
  mysql: 'mysql://localhost/db',
  etcd: 'etcd://localhost',
  zookeeper: 'zookeeper://localhost',
  kubernetes: 'kubernetes://default',
  mongodb: 'mongodb://localhost/db',
  dynamodb: 'dynamodb://leases',
}

const assertCovers = (table: object, names: readonly string[]) =>
  assert.deepEqual(
    Object.keys(table).sort(),
    [...new Set(names)].sort(),
    'draw each name, or give a reason, in lab/soak/swarm/choices.ts',
  )

test('every URL parameter is drawn or excluded with a reason', () => {
  assert.deepEqual(Object.keys(URLS), Object.keys(ADAPTERS))
  assertCovers(choices.PARAMETERS, Object.values(URLS).flatMap(choices.parametersOf))
})

test('every store option is set by a URL parameter, drawn, or excluded with a reason', async () => {
  const others: string[] = []
  for (const { name, entry, options } of await storeFactories()) {
    const parameters = ADAPTERS[entry]?.parameters ?? {}
    if (name === 'quorumStore') assertCovers(choices.QUORUM_OPTIONS, options)
    else others.push(...options.filter((option) => !(option in parameters)))
  }
  assertCovers(choices.OTHER_STORE_OPTIONS, others)
  for (const entry of Object.values(choices.OTHER_STORE_OPTIONS))
    assert.ok(typeof entry === 'string' || entry.parameter in choices.PARAMETERS)
})

test('every option of an instance or an acquisition is drawn or excluded with a reason', () => {
  assertCovers(
    choices.LEASES_OPTIONS,
    validOptions(() => createLeases(memoryStore(), UNKNOWN)),
  )
  assertCovers(choices.CALL_OPTIONS, ACQUIRE_OPTIONS)
})

test('a run reaches every deployment, and a round has the same servers when it is repeated alone', () => {
  const sites = Array.from({ length: LAUNCH_KINDS.length * ROUNDS_PER_SITE }, (_, round) => drawSite(7, round))
  assert.deepEqual(new Set(sites.map(({ kind }) => kind)), new Set(LAUNCH_KINDS))
  for (const [round, site] of sites.entries()) assert.deepEqual(drawSite(7, round, [site.kind]), site)
})

const CLIENT = { ttlMs: 1_200, latencyMs: 1, leases: {} }
const PLAN = { ...CLIENT, round: 0, workloads: [], clients: [CLIENT, CLIENT, { ...CLIENT, latencyMs: 40 }] } as Plan
const HOLD = { worker: 0, workload: 'lease', key: 'k', slot: undefined, requestedAt: 0, state: 'released' }

test('a stall makes a failure of progress inconclusive, but only if it was long and near', () => {
  const problem = { check: 'calls', from: 1_000, until: 2_000, ...missedTimeout(200), message: 'failed' }
  const verdict = (...stalls) => judgeRound(PLAN, new History(), [problem], stalls).verdict
  assert.equal(verdict(), 'fail')
  assert.equal(verdict({ from: 1_500, until: 1_600 }), 'inconclusive')
  assert.equal(verdict({ from: 1_500, until: 1_530, worker: 1 }, { from: 1_550, until: 1_580 }), 'inconclusive')
  assert.equal(verdict({ from: 1_100, until: 1_130 }, { from: 1_550, until: 1_580 }), 'fail')
  assert.equal(verdict({ from: 2_500, until: 9_000 }), 'fail')
})

test('a stall excuses only a delay of its own length', () => {
  const problem = { check: 'turns', from: 0, until: 12_000, message: 'the once workload got no lease' }
  const history = { ...new History(), endedAt: 12_000, incomplete: 'the workloads did not settle before the storm' }
  const verdict = (...stalls) => judgeRound(PLAN, history, [problem], stalls).verdict
  assert.equal(verdict({ from: 5_000, until: 5_100 }), 'fail')
  assert.equal(verdict({ from: 0, until: 4_000 }, { from: 0, until: 4_000, worker: 0 }), 'fail')
  assert.equal(verdict({ from: 11_900, until: 30_000 }), 'fail')
  assert.equal(verdict({ from: 0, until: 4_000 }, { from: 6_000, until: 10_000 }), 'inconclusive')
})

test('only an inconclusive round is repeated, and at most twice', async () => {
  const last = async (...verdicts) => (await untilConclusive(async () => ({ verdict: verdicts.shift() }))).verdict
  assert.equal(await last('fail', 'pass'), 'fail')
  assert.equal(await last('inconclusive', 'inconclusive', 'pass'), 'pass')
  assert.equal(await last('inconclusive', 'inconclusive', 'inconclusive', 'pass'), 'inconclusive')
})

test('each worker needs a turn, and being first at a free key is none', () => {
  const orders = { 'pair-1-2': [0, 1, 0], 'pair-1-3': [2, 0, 0], 'pair-2-3': [2, 1, 2], 'groups-0': [0, 2], once: [0] }
  const holds = Object.entries(orders).flatMap(([key, order]) => order.map((worker) => ({ key, worker })))
  assert.deepEqual(missingTurns(['groups', 'once', 'election'], holds), [
    'worker 2 got no lease in the groups workload',
    'the election workload got no lease',
    'worker 3 got no turn on "pair-1-3" while worker 1 got 2',
  ])
})

test('a warning fails a round unless the configuration explains it, or a stall can have caused it', () => {
  const verdict = (code, worker, ...stalls) => {
    const problems = unexplainedWarnings(PLAN, [{ worker, at: 2_000, code: `HOLDFAST_${code}`, message: '' }], 1_000)
    return judgeRound(PLAN, new History(), problems, stalls).verdict
  }
  assert.equal(verdict('SLOW_HEARTBEAT', 0), 'fail')
  assert.equal(verdict('SLOW_HEARTBEAT', 2), 'pass')
  assert.equal(verdict('SLOW_HEARTBEAT', 0, { from: 0, until: 2_000 }), 'inconclusive')
  assert.equal(verdict('SCHEDULE_MISSED', 2), 'fail')
  assert.equal(verdict('FENCE_WENT_BACK', 0, { from: 0, until: 2_000 }), 'fail')
})

test('a slow heartbeat is explained only if four round trips take a tenth of the TTL', () => {
  const count = (latencyMs) => {
    const plan = { ...PLAN, clients: PLAN.clients.map((client) => ({ ...client, ttlMs: 4_000, latencyMs })) }
    return unexplainedWarnings(plan, [{ worker: 0, at: 2_000, code: 'HOLDFAST_SLOW_HEARTBEAT', message: '' }], 0).length
  }
  assert.deepEqual([count(99), count(100)], [1, 0])
})

test('a warning about a short TTL is explained only if the calls have a TTL below a second', () => {
  const count = (calls) => {
    const plan = { ...PLAN, clients: PLAN.clients.map((client) => ({ ...client, ttlMs: 1_000, calls })) }
    return unexplainedWarnings(plan, [{ worker: 0, at: 2_000, code: 'HOLDFAST_SHORT_TTL', message: '' }], 0).length
  }
  assert.deepEqual([count({}), count({ ttlMs: 1_000 }), count({ ttlMs: 900 })], [1, 1, 0])
})

test('a hold keeps its key for minHoldMs, and ends at maxHoldMs', () => {
  const count = (first, next) =>
    brokenLimits(PLAN, [
      { ...HOLD, from: 0, until: 20, ...first },
      { ...HOLD, from: 30, until: 900, ...next },
    ]).length
  assert.equal(count({ minHoldMs: 400 }), 1)
  assert.equal(count({ minHoldMs: 400 }, { from: 400 }), 0)
  assert.equal(count({ minHoldMs: 400, isShared: true }, { isShared: true }), 0)
  assert.equal(count({}, { maxHoldMs: 150 }), 1)
})

test('no stall excuses an overlap, and a round that ends early does not pass', () => {
  const holds = [1n, 2n].map((fence) => ({ ...HOLD, fence, from: Number(fence), until: 10 }))
  const judged = (parts, stalls) => judgeRound(PLAN, { ...new History(), endedAt: 5_000, ...parts }, [], stalls).verdict
  assert.equal(judged({ holds }, [{ from: 0, until: 5_000 }]), 'fail')
  assert.equal(judged({ incomplete: 'no lease' }, []), 'fail')
  assert.equal(judged({ incomplete: 'no lease' }, [{ from: 0, until: 5_000 }]), 'inconclusive')
})

test('a store must keep a valid lease, unless a server may have lost it', () => {
  const holds = [{ ...HOLD, fence: 1n, from: 0, until: 10, state: 'lost', wasDropped: true }]
  const verdict = (parts) => judgeRound(PLAN, { ...new History(), holds, ...parts }, [], []).verdict
  assert.equal(verdict({ cycles: [{ fault: 'restart', from: 20 }] }), 'fail')
  assert.equal(verdict({ cycles: [{ fault: 'restart', from: 5 }] }), 'pass')
})

test('a failed call, a slow call and a lost lease each count, for the workers that were undisturbed', async () => {
  const history = new History()
  const progress = new Progress({ history, waitFor: async () => true }, PLAN)
  const call = (worker, endedAt, failure) => ({ worker, slot: undefined, at: 100, endedAt, failure })
  history.service.calls.push(call(1, 150, null), call(1, 150, 'refused'), call(1, 2_000, null), call(0, 150, 'refused'))
  history.holds.push(...[0, 1].map((worker) => ({ ...HOLD, worker, from: 0, until: 500, state: 'lost' })))
  await progress.expectHealthy('calm', { from: 0, until: 3_000 }, [1, 2])
  assert.deepEqual(
    progress.problems.map(({ message }) => message),
    [
      'calm: a call of worker 2 on a free key failed: refused',
      'calm: a call of worker 2 on a free key failed: it took too long',
      'calm: worker 2 lost "k"',
    ],
  )
})
