/** The race between the withdrawal of a trigger and its start, with replicas of each version. */
import assert from 'node:assert/strict'
import { EventEmitter, once } from 'node:events'
import { test } from 'node:test'
import { OPERATOR_API } from '../../src/jobs/operator-api.js'
import { MINUTE, SECOND } from '../support/simulation/fleet.js'
import { mixedFleet } from './mixed-fleet.js'
import { assertPreserved, fieldFacts } from './snapshot.js'
import { BOTH_ORDERS, current, previous, type Version } from './versions.js'

const HOURLY = { cron: '@hourly', catchUpMs: MINUTE, onError() {} }
const TIME = new Date('2030-01-01T01:00Z')

/** The replicas have failed at `TIME`. */
async function setUp(versions: Version[], operator = current) {
  const { fleet, upgrade } = await mixedFleet(operator)
  await fleet.until('2030-01-01T00:59:50Z')
  const [replicas, alerts] = [[], []]
  const options = { ...HOURLY, onAlert: (alert) => void (alert.triggered && alerts.push(alert)) }
  async function add(version: Version) {
    await upgrade(version)
    const replica = fleet.replica({ hasSteadyWall: false })
    const job = replica.schedule(options, (_lease, { triggered }) => triggered || Promise.reject(new RangeError()))
    replicas.push(Object.assign(replica, { job }))
    await upgrade(operator)
  }
  for (const version of versions) await add(version)
  const { leases } = fleet.replica({ label: 'operator' })
  await fleet.until('2030-01-01T01:00:10Z')
  fleet.starts.length = 0
  const wait = (promise) => fleet.env.runUntil(promise)
  const trigger = () => wait(leases.triggerJob('job', { plannedAt: TIME }))
  const cancel = async () => (await wait(leases.stopJob('job', { cancelTriggers: true }))).triggers?.[0]
  const rerun = () => wait(leases[OPERATOR_API].rerun('job', TIME, 'operator'))
  return { fleet, upgrade, add, replicas, alerts, leases, wait, trigger, cancel, rerun }
}

/** Holds up the replicas at one of their requests after a trigger, withdraws it and asks for a rerun meanwhile. */
async function race(versions: Version[], step: number, operator: Version): Promise<string> {
  const { fleet, replicas, alerts, leases, wait, trigger, cancel, rerun } = await setUp(versions, operator)
  const { id } = await trigger()
  const events = new EventEmitter()
  const [reached, resumed] = [once(events, 'reached'), once(events, 'resumed')]
  let count = 0
  fleet.intercept = ({ replica }) => {
    if (!replicas.includes(replica) || count++ < step) return undefined
    events.emit('reached')
    return resumed
  }
  await wait(reached)
  const withdrawn = await cancel()
  const fate = withdrawn ? (withdrawn.mayStillRun ?? 'withdrawn') : 'started'
  const where = `step ${step}: ${fate}`
  const listed = (await wait(leases.history('job'))).triggers
  const obstacle = await rerun()
  if (fate === 'withdrawn') assert.deepEqual([listed, obstacle], [undefined, undefined], where)
  else assert.ok(obstacle, where)
  events.emit('resumed')
  // An impatient operator keeps trying, until after the trigger's expiry.
  for (const seconds of [0.1, 0.2, 1, 5, 30, 45]) {
    await fleet.env.advance(seconds * SECOND)
    await rerun()
  }
  await fleet.env.advance(15 * SECOND)
  assert.deepEqual(fleet.started(), ['2030-01-01T01:00'], where)
  const hasRun = (await fleet.history()).runs.some((run) => run.trigger?.id === id)
  if (fate === 'withdrawn') assert.deepEqual([hasRun, alerts], [false, []], where)
  return fate
}

/** Returns the fates of a trigger that is withdrawn at each step of its start. */
async function raceAtEachStep(versions: Version[], operator = current): Promise<string[]> {
  const fates = []
  // The last steps lie between the write of the slot and the work.
  while (fates.filter((fate) => fate === 'started').length < 3) fates.push(await race(versions, fates.length, operator))
  return [...new Set(fates)]
}

for (const [operator, runner] of [...BOTH_ORDERS, [current, current]]) {
  for (const versions of [[runner], [runner, operator]]) {
    const names = versions.map(({ name }) => name).join(' and ')
    test(`a withdrawal by ${operator.name} is final, or sees the start, at any step on ${names}`, async () => {
      assert.deepEqual(await raceAtEachStep(versions, operator), ['withdrawn', 'starting', 'started'])
    })
  }
}

test('the stored fields of a withdrawal and of a start, and the result of stopJob()', () =>
  assertPreserved(
    /control.triggers\[\].withdrawn: number$.*^stop.triggers\[\].withdrawn: boolean$.*^job.intent: array$/ms,
    async (version) => {
      const { fleet, leases, wait, trigger } = await setUp([version], version)
      const facts: string[] = []
      fleet.intercept = ({ method, name, args }) => {
        if (method === 'writeRecord') facts.push(...fieldFacts(name, JSON.parse(args[1].value)))
      }
      const lease = await wait(leases.acquire('job'))
      await trigger()
      facts.push(...fieldFacts('stop', await wait(leases.stopJob('job', { cancelTriggers: true }))))
      await wait(lease.release())
      await trigger()
      await fleet.env.advance(MINUTE)
      return facts
    },
  ))

test(`a withdrawal outlasts the writes of ${previous.name}, which neither runs it nor lists it as missed`, async () => {
  const { fleet, upgrade, add, replicas, alerts, wait, trigger, cancel } = await setUp([current])
  await wait(replicas[0].job.stop())
  await trigger()
  assert.deepEqual(Object.keys(await cancel()), ['id', 'by', 'plannedAt', 'expiresAt', 'withdrawn'])
  await add(previous)
  const { leases } = replicas[1]
  await wait(leases.pauseJob('job'))
  await wait(leases.resumeJob('job'))
  await wait(leases.triggerJob('job', { plannedAt: new Date('2029-12-31T20:00Z'), waitMs: MINUTE }))
  await add(current)
  await fleet.env.advance(5 * MINUTE)
  assert.deepEqual([fleet.started(), alerts], [['2029-12-31T20:00'], []])
  for (const reader of [current, previous]) {
    await upgrade(reader)
    assert.deepEqual(await fleet.outcomes(), ['succeeded', 'failed'])
  }
})
