/** Runs one round: a calm period, a storm of brief faults, perhaps a fault of `holdfast torture`, and the recovery. */

import { errorMessage } from '../../../src/util/error-message.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'
import { findAnomalies } from '../../torture/checks.js'
import type { Coordinator } from '../../torture/coordinator.js'
import type { Deployment } from '../../torture/deployments/deployment.js'
import { graceMs } from '../../torture/faults.js'
import { type Anomaly, History, workerName } from '../../torture/history.js'
import { runTorture } from '../../torture/run.js'
import { now } from '../../torture/time.js'
import { withParameters } from './choices.js'
import { type Plan, timesOf } from './plan.js'
import { type Problem, Progress } from './progress.js'
import { explains, missedTimeout, type Stall, watchRunQueues, watchStalls } from './stalls.js'
import { isReplicaPulse, runStorm } from './storm.js'
import { ALL_WORKERS } from './turns.js'
import { brokenLimits, unexplainedWarnings, type Warning } from './undisturbed.js'

const CALM_MS = 1_500
const STORM_MS = 5_000
export const MAX_PLAYS = 3
const UNSETTLED = 'the workloads did not settle before the storm'
/** The time for clients to reconnect, and for every workload to get a turn. */
const RECOVERY = { baseMs: 10_000, roundTrips: 100 }

export interface Outcome {
  readonly verdict: 'pass' | 'fail' | 'inconclusive'
  readonly violations: readonly string[]
  /** The failures of progress that a stalled machine can explain. */
  readonly doubts: readonly string[]
  /** The anomalies under a fault that the guarantees exclude. */
  readonly waived: number
  readonly history: History
}

/** Plays a round again while it is inconclusive, but never after a failure. */
export async function untilConclusive<T extends Pick<Outcome, 'verdict'>>(
  play: () => Promise<T>,
  maxPlays = MAX_PLAYS,
): Promise<T> {
  for (let plays = 1; ; plays++) {
    const outcome = await play()
    if (outcome.verdict !== 'inconclusive' || plays >= maxPlays) return outcome
  }
}

/** `library` is the directory of the built package that the workers load. */
export async function runRound(plan: Plan, servers: Deployment, library: string): Promise<Outcome> {
  const { fault, pulses, targets } = plan
  const clients = plan.clients.map((client) => ({ ...client, ...timesOf(client) }))
  const longest = (name: 'ttlMs' | 'latencyMs' | 'lockDelayMs') => Math.max(...clients.map((client) => client[name]))
  const ttlMs = longest('ttlMs')
  const urlsOf = (worker: number) =>
    (servers.urlsOf?.(worker) ?? servers.urls).map((url) => withParameters(url, plan.parameters))
  const deployment = { ...servers, ttlMs, urlsOf }
  const expiryMs = Math.max(ttlMs + longest('lockDelayMs'), deployment.sessionMs ?? 0)
  const recoveryMs = expiryMs + RECOVERY.baseMs + RECOVERY.roundTrips * longest('latencyMs')
  // A few holds outlast a TTL, and each rival can have one before a worker's turn.
  const turnMs = recoveryMs + clients.length * ttlMs
  const replication = pulses.some(isReplicaPulse) ? deployment.replication : undefined
  const random = new SeededRandom(`${plan.seed}/faults/${plan.round}`)
  const stalls: Stall[] = []
  const calls = new AbortController()
  const warnings: Warning[] = []
  const calm = { from: Infinity, until: Infinity }
  let progress: Progress | undefined

  async function beforeCycles(coordinator: Coordinator): Promise<void> {
    progress = new Progress(coordinator, plan)
    coordinator.setCampaigning(true)
    void progress.drive(calls.signal)
    const from = now()
    // New servers may still be in their restart grace period.
    const isCalm = await progress.settle('after the start', recoveryMs + graceMs(servers, 'restart'))
    // A store that is overloaded grants too few leases for the storm to test its safety.
    if (!isCalm) calls.abort()
    calm.from = now()
    const calmMs = !isCalm ? ttlMs : pulses.length > 0 ? CALM_MS : CALM_MS + STORM_MS
    if (isCalm) await progress.expectTurns('after the start', from, calm.from - from + turnMs)
    await coordinator.waitFor(() => now() > calm.from + calmMs, Infinity)
    if (pulses.length === 0) {
      if (!isCalm) throw new Error(UNSETTLED)
      return progress.expectHealthy('without a fault', { ...calm, until: now() })
    }
    calm.until = now()
    const busy = ALL_WORKERS.filter((worker) => clients[worker]?.poolSize)
    if (isCalm && busy.length > 0) {
      await progress.saturate(busy, recoveryMs)
      await progress.settle('after the pools were saturated', recoveryMs)
    }
    const stormAt = now()
    const storms = clients.slice(0, targets).map((client) => ({ ...client, pulses, until: stormAt + STORM_MS }))
    await runStorm(coordinator, deployment, storms, random)
    const storm = { from: stormAt, until: now() }
    await replication?.restore?.()
    // The storm has tested safety. Every later step would only wait for its limit.
    if (!isCalm) throw new Error(UNSETTLED)
    await progress.expectHealthy('without a fault', calm)
    // Replicas serve every worker, and a process that is paused during a write blocks a file for everyone.
    const bystanders = replication || deployment.isFile ? [] : coordinator.workers.slice(targets)
    const indexes = bystanders.map(({ index }) => index)
    await progress.expectHealthy('while only other workers were disturbed', storm, indexes)
  }

  async function afterCycles(coordinator: Coordinator): Promise<void> {
    const [from, extraMs] = [now(), fault ? graceMs(servers, fault) : 0]
    const phase = pulses.length > 0 ? 'after the faults' : 'after the calm period'
    await progress?.settle(phase, recoveryMs + extraMs)
    await progress?.expectTurns(phase, from, turnMs + extraMs)
    calls.abort()
    coordinator.setCampaigning(false)
  }

  await replication?.prepare()
  const record = (stall: Stall) => void stalls.push(stall)
  const watchers = [watchStalls(record, false), watchRunQueues(record)]
  const startedAt = now()
  const history = await runTorture({
    ...{ deployment, beforeCycles, afterCycles, seed: random.below(2 ** 31), hasThread: plan.hasThread },
    ...{ cycles: 1, faults: fault ? [fault] : [], workloads: ['lease'], progressTimeoutMs: 3 * recoveryMs },
    latencyMs: clients.map(({ latencyMs }) => latencyMs),
    worker: { program: new URL('./worker.js', import.meta.url), args: [library, JSON.stringify(plan)] },
    onEvent(worker, event) {
      if (event.type === 'stalled') record({ ...event, worker })
      if (event.type === 'warning' && event.at < calm.until) warnings.push({ ...event, worker })
    },
  }).catch((error) => Object.assign(new History(), { startedAt, endedAt: now(), incomplete: errorMessage(error) }))
  calls.abort()
  for (const stop of watchers) stop()
  const calmHolds = history.holds.filter(({ until }) => until < calm.until)
  const problems = [
    ...(progress?.problems ?? []),
    ...unexplainedWarnings(plan, warnings, calm.from),
    ...brokenLimits(plan, calmHolds),
  ]
  return judgeRound({ ttlMs: Math.min(...clients.map((client) => client.ttlMs)) }, history, problems, stalls)
}

/** Until a server can have lost data, only luck keeps a rival from the key of a valid lease that the store dropped. */
function droppedLeases({ holds, cycles, unplannedFailovers }: History): Anomaly[] {
  if (unplannedFailovers > 0) return []
  return holds
    .filter(({ wasDropped, until }) => wasDropped && until < (cycles[0]?.from ?? Infinity))
    .map(({ worker, key, until }) => {
      const message = `the store freed "${key}" while the lease of ${workerName(worker)} was valid`
      return { check: 'exclusion', at: until, message }
    })
}

/** A stall excuses only a delay of its own length, and then the round does not pass either. */
export function judgeRound(
  { ttlMs }: { readonly ttlMs: number },
  history: History,
  problems: readonly Problem[],
  stalls: readonly Stall[],
): Outcome {
  const { startedAt, endedAt, incomplete, cycles } = history
  const findings = findAnomalies(history)
  const unwaived = findings.filter(({ waivedBy }) => !waivedBy)
  const isTimed = ({ check }: Anomaly) => check === 'heartbeat' || check === 'progress'
  const certain = [...unwaived.filter((each) => !isTimed(each)), ...droppedLeases(history)]
  const faultAt = cycles[0]?.from ?? startedAt
  const timed: Problem[] = [
    ...problems,
    ...unwaived.filter(isTimed).map((each) => ({
      ...each,
      from: Math.min(faultAt, each.at),
      until: each.at,
      ...(each.check === 'heartbeat' && missedTimeout(ttlMs)),
    })),
  ]
  const isReported = incomplete === UNSETTLED && problems.length > 0
  if (incomplete && !isReported && !unwaived.some(({ message }) => message.startsWith(incomplete)))
    timed.push({ check: 'progress', from: startedAt, until: endedAt, message: `the round ended early: ${incomplete}` })
  const describe = (check: string, at: number, message: string) =>
    `${check} at ${((at - startedAt) / 1_000).toFixed(2)} s: ${message}`
  const list = (excused: boolean) =>
    timed
      .filter((each) => explains(stalls, each) === excused)
      .map((each) => describe(each.check, each.until, each.message))
  const violations = [...certain.map(({ check, at, message }) => describe(check, at, message)), ...list(false)]
  const doubts = list(true)
  const verdict = violations.length > 0 ? 'fail' : doubts.length > 0 ? 'inconclusive' : 'pass'
  return { verdict, violations, doubts, waived: findings.length - unwaived.length, history }
}
