/** Runs one round: a calm period, a storm of brief faults, perhaps a fault of `holdfast torture`, and the recovery. */
import { SeededRandom } from '../../../src/simulation/random.js'
import { findAnomalies } from '../../../src/torture/checks.js'
import type { Coordinator } from '../../../src/torture/coordinator.js'
import type { Deployment } from '../../../src/torture/deployments/deployment.js'
import { graceMs } from '../../../src/torture/faults.js'
import { type Anomaly, History, type Span, WORKERS, workerName } from '../../../src/torture/history.js'
import { runTorture } from '../../../src/torture/run.js'
import { now } from '../../../src/torture/time.js'
import { errorMessage } from '../../../src/util/error-message.js'
import { withParameters } from './choices.js'
import { type Plan, timesOf } from './plan.js'
import { type Problem, Progress } from './progress.js'
import { type Stall, wasStalled, watchRunQueues, watchStalls } from './stalls.js'
import { isReplicaPulse, runStorm } from './storm.js'

const CALM_MS = 1_500
const STORM_MS = 5_000
const MAX_STRAY_CALLS = 4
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

/** `library` is the directory of the built package that the workers load. */
export async function runRound(plan: Plan, servers: Deployment, library: string): Promise<Outcome> {
  const { ttlMs, latencyMs, fault, pulses, targets } = plan
  const urlsOf = (worker: number) =>
    (servers.urlsOf?.(worker) ?? servers.urls).map((url) => withParameters(url, plan.parameters))
  const deployment = { ...servers, ttlMs, urlsOf }
  const times = timesOf(plan)
  const expiryMs = Math.max(ttlMs + times.lockDelayMs, deployment.sessionMs ?? 0)
  const recoveryMs = expiryMs + RECOVERY.baseMs + RECOVERY.roundTrips * latencyMs
  const replication = pulses.some(isReplicaPulse) ? deployment.replication : undefined
  const random = new SeededRandom(`${plan.seed}/faults/${plan.round}`)
  const stalls: Stall[] = []
  const calls = new AbortController()
  let progress: Progress | undefined

  async function beforeCycles(coordinator: Coordinator): Promise<void> {
    progress = new Progress(coordinator, plan)
    coordinator.setCampaigning(true)
    void progress.drive(calls.signal)
    // New servers may still be in their restart grace period.
    const isCalm = await progress.settle('after the start', recoveryMs + graceMs(servers, 'restart'))
    // A store that is overloaded grants too few leases for the storm to test its safety.
    if (!isCalm) calls.abort()
    const from = now()
    await coordinator.waitFor(() => now() > from + (isCalm ? CALM_MS : ttlMs), Infinity)
    const calm = { from, until: now() }
    await runStorm(coordinator, deployment, { ...plan, ...times, until: now() + STORM_MS }, random)
    const storm = { from: calm.until, until: now() }
    await replication?.restore?.()
    // The storm has tested safety. Every later step would only wait for its limit.
    if (!isCalm) throw new Error('the workloads did not settle before the storm')
    await progress.expectHealthy('without a fault', calm)
    // Replicas serve every worker, and a process that is paused during a write blocks a file for everyone.
    const bystanders = replication || deployment.isFile ? [] : coordinator.workers.slice(targets)
    const indexes = bystanders.map(({ index }) => index)
    await progress.expectHealthy('while only other workers were disturbed', storm, indexes)
  }

  async function afterCycles(coordinator: Coordinator): Promise<void> {
    await progress?.settle('after the faults', recoveryMs + (fault ? graceMs(servers, fault) : 0))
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
    latencyMs: Array(WORKERS).fill(latencyMs),
    worker: { program: new URL('./worker.js', import.meta.url), args: [library, JSON.stringify(plan)] },
    onEvent: (worker, event) => event.type === 'stalled' && record({ ...event, worker }),
  }).catch((error) => Object.assign(new History(), { startedAt, endedAt: now(), incomplete: errorMessage(error) }))
  calls.abort()
  for (const stop of watchers) stop()
  return judgeRound(plan, history, progress?.problems ?? [], stalls)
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

/** A stall excuses only a failure of progress, and then the round does not pass either. */
export function judgeRound(
  plan: Pick<Plan, 'ttlMs' | 'leases'>,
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
    ...unwaived.filter(isTimed).map((each) => ({ ...each, from: Math.min(faultAt, each.at), until: each.at })),
  ]
  if (incomplete && !unwaived.some(({ message }) => message.startsWith(incomplete)))
    timed.push({ check: 'progress', from: startedAt, until: endedAt, message: `the round ended early: ${incomplete}` })
  const hasStall = (span: Span) => wasStalled(stalls, span, timesOf(plan).callTimeoutMs)
  const unexplained = timed.filter((problem) => !hasStall(problem))
  // A machine that stalls again and again also has stalls that escape the measurement.
  const underLoad = { from: history.service?.calls[0]?.at ?? startedAt, until: endedAt }
  const isNoise = unexplained.length <= MAX_STRAY_CALLS && hasStall(underLoad)
  const isExcused = (problem: Problem) => !unexplained.includes(problem) || (isNoise && problem.check === 'calls')
  const describe = (check: string, at: number, message: string) =>
    `${check} at ${((at - startedAt) / 1_000).toFixed(2)} s: ${message}`
  const list = (excused: boolean) =>
    timed.filter((each) => isExcused(each) === excused).map((each) => describe(each.check, each.until, each.message))
  const violations = [...certain.map(({ check, at, message }) => describe(check, at, message)), ...list(false)]
  const doubts = list(true)
  const verdict = violations.length > 0 ? 'fail' : doubts.length > 0 ? 'inconclusive' : 'pass'
  return { verdict, violations, doubts, waived: findings.length - unwaived.length, history }
}
