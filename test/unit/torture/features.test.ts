/** Each check of the schedule and read-write workloads and of the heartbeat thread can fail. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { renderReport } from '../../../lab/cli/torture/report/html.js'
import type { Coordinator, Holder, Trap } from '../../../lab/torture/coordinator.js'
import type { Deployment } from '../../../lab/torture/deployments/deployment.js'
import { History, type Hold, type JobRecord } from '../../../lab/torture/history.js'
import { probeReadWrite } from '../../../lab/torture/read-write.js'
import { judge } from '../../../lab/torture/result.js'
import { now, until } from '../../../lab/torture/time.js'
import type { Side } from '../../../lab/torture/worker/protocol.js'

const BASE = { worker: 0, workload: 'read-write', key: 'k', fence: null, slot: undefined, state: 'released' } as const
const hold = (from: number, until: number, more: Partial<Hold> = {}): Hold => ({
  ...BASE,
  requestedAt: from,
  from,
  until,
  ...more,
})
const violated = (parts: Partial<History>) => judge({ ...new History(), ...parts }).violations.map(({ check }) => check)

describe('schedule', () => {
  const run = (slot: number, from = slot, until = from + 10) => hold(from, until, { workload: 'schedule', slot })
  /** Three planned times, of which the second does not start unless `holds` says so. */
  const history = (job: Partial<JobRecord>, holds = [run(0), run(2_000)]) => ({
    holds,
    job: {
      ...{ periodMs: 1_000, healthyMs: 600, offsetMs: 0, running: [{ from: 0, until: Infinity }] },
      ...{ outages: [], reports: new Map(), judged: { from: 0, until: 2_500 }, ...job },
    },
  })
  const reported = (outcome: string) => ({ reports: new Map([[1_000, outcome]]) })
  const outage = (from: number, until: number) => ({ outages: [{ from, until }] })

  test('a planned time may start late, but not twice', () => {
    const holds = [run(0), run(1_000, 1_500), run(2_000)]
    const { violations, schedule } = judge({ ...new History(), ...history({}, holds) })
    assert.deepEqual(violations, [])
    assert.deepEqual(schedule, { periodMs: 1_000, planned: 3, required: 3, started: 3, late: 1, reported: 0 })
    assert.deepEqual(violated(history({}, [...holds, run(1_000)])), ['once'])
  })

  test('a planned time with a healthy period must start, even if the miss is reported', () => {
    assert.deepEqual(violated(history({})), ['starts', 'reports'])
    assert.deepEqual(violated(history(reported('missed'))), ['starts'])
    assert.deepEqual(violated(history({ ...reported('missed'), ...outage(900, 1_300) })), ['starts'])
  })

  test('an outage, an overrun or stopped replicas excuse a reported miss', () => {
    const missed = reported('missed')
    assert.deepEqual(violated(history({ ...missed, ...outage(1_450, 1_550) })), [])
    assert.deepEqual(violated(history(missed, [run(0, 0, 1_500), run(2_000)])), [])
    assert.deepEqual(violated(history({ ...missed, running: [{ from: 0, until: 1_500 }] })), [])
  })

  test('only a fault can use up a planned time', () => {
    assert.deepEqual(violated(history({ ...reported('lost'), ...outage(900, 1_100) })), [])
    assert.deepEqual(violated(history(reported('lost'))), ['starts'])
  })

  test('an excused miss must be reported truthfully, unless the store lost its records', () => {
    const silent = history(outage(900, 2_000))
    assert.deepEqual(violated(silent), ['reports'])
    assert.deepEqual(violated(history({ ...outage(900, 2_000), ...reported('succeeded') })), ['reports'])
    const waivers = [{ fault: 'restart-empty', checks: ['once'], from: 900, until: 2_000 }] as const
    assert.deepEqual(violated({ ...silent, waivers: [...waivers] }), [])
  })

  test('a loss of the records at any time while the replicas were stopped excuses the report', () => {
    const running = [
      { from: 0, until: 500 },
      { from: 9_000, until: Infinity },
    ]
    const lostAt = (at: number) =>
      violated({
        ...history({ running }),
        waivers: [{ fault: 'restart-empty', checks: ['once'], from: at, until: at }],
      })
    assert.deepEqual([400, 600, 8_000, 11_000].map(lostAt), [['reports'], [], [], ['reports']])
  })

  test('the report shows the failed check', () => {
    const failed = { ...new History(), ...history(reported('missed')) }
    const about = { store: 's', label: null, version: null, seed: 1, ttlMs: 1, latencyMs: null, command: '' }
    const html = renderReport({ ...about, skipped: {}, ...judge(failed) }, failed)
    assert.match(html, /healthy period starts<\/td><td><span class="fail">1 violation/)
  })
})

describe('read-write', { concurrency: true }, () => {
  const read = (from: number, until: number) => hold(from, until, { isShared: true })
  const write = (fence: bigint, from: number, until: number) => hold(from, until, { fence })

  test('only readers may overlap, and tokens increase across reads', () => {
    assert.deepEqual(violated({ holds: [write(1n, 0, 1), read(1, 9), read(2, 3), write(2n, 9, 10)] }), [])
    assert.deepEqual(violated({ holds: [read(1, 9), read(2, 3), write(1n, 5, 6)] }), ['exclusion'])
    assert.deepEqual(violated({ holds: [write(1n, 0, 9), read(2, 20), read(4, 5)] }), ['exclusion', 'exclusion'])
    assert.deepEqual(violated({ holds: [write(2n, 0, 1), read(2, 3), write(1n, 4, 5)] }), ['fences'])
  })

  /** Runs the probe on a model of a lock, and returns the checks that failed. */
  async function probe(defect?: 'admits one reader' | 'prefers readers') {
    const [history, failed, traps] = [new History(), [] as string[], [] as Trap[]]
    const workers = [0, 1, 2].map((index) => ({
      index,
      side: undefined as Side | undefined,
      send({ side }: { side?: Side }) {
        this.side = side
      },
    }))
    const grant = () => {
      const isFree = history.holds.every(({ state }) => state !== 'open')
      const hasWriter = workers.some(({ side }) => side === 'write')
      const trap = traps.find(({ holder }) => !holder)
      if (hasWriter && defect !== 'prefers readers') {
        if (isFree) history.holds.push(write(1n, now(), now()))
      } else if (trap && (isFree || defect !== 'admits one reader')) {
        const granted = hold(now(), Infinity, { isShared: true, state: 'open' })
        history.holds.push(granted)
        trap.holder = { hold: granted, finish: () => void Object.assign(granted, { state: 'released' }) } as Holder
      }
    }
    const coordinator = {
      ...{ workers, history, releaseTraps: () => traps.splice(0), report: (check: string) => failed.push(check) },
      trap: (matches: Trap['matches']) => traps[traps.push({ matches }) - 1],
    }
    await probeReadWrite(coordinator as unknown as Coordinator, { ttlMs: 2 } as Deployment, async (_, what, isDone) => {
      await until(what, async () => {
        grant()
        return !!isDone()
      })
    })
    return failed
  }

  test('a fair lock passes the probe', async () => assert.deepEqual(await probe(), []))
  test('exclusive readers fail it', async () => assert.deepEqual(await probe('admits one reader'), ['readers']))
  test('a starved writer fails it', async () => assert.deepEqual(await probe('prefers readers'), ['writers']))
})

describe('heartbeat thread', () => {
  const blocked = (state: Hold['state'], healedAt: number, ...later: Hold[]): Partial<History> => {
    const own = hold(0, 10, { state })
    const cycle = { fault: 'block-holder', hold: own, worker: 0, from: 5, healedAt } as const
    return { maxBlockedMs: 300, holds: [own, ...later], cycles: [cycle] }
  }

  test('a blocked holder must keep its lease until maxBlockedMs', () => {
    assert.deepEqual(violated(blocked('released', 200)), [])
    assert.deepEqual(violated(blocked('lost', 200)), ['heartbeat'])
    assert.deepEqual(violated(blocked('lost', 400, hold(100, 110))), ['heartbeat'])
    assert.deepEqual(violated({ ...blocked('lost', 200), maxBlockedMs: null }), [])
  })

  test('a holder that hangs must lose it', () => {
    assert.deepEqual(violated(blocked('lost', 400, hold(390, 410))), [])
    assert.deepEqual(violated(blocked('released', 700)), ['heartbeat'])
  })
})
