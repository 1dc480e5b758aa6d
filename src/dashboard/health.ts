/** Decides how a job is presented. A job about which too little is known is never shown as healthy. */
import {
  describeWaitForPlace,
  explain,
  explainReplicas,
  mayBeRunning,
  UNVERIFIED,
  wasStopped,
} from '../display/job-reasons.js'
import { describeLongRun } from '../display/long-run.js'
import { hasRerunsLeft } from '../display/undone.js'
import type { JobStatus } from '../index.js'
import type { StoreProblem } from '../jobs/store-problems.js'

export interface Job extends JobStatus {
  /** The job is expected, but has no history. */
  readonly isMissing?: true
  /** Its last run seems to have died, but may hold a lease that this process cannot see. */
  readonly isUnverified?: true
}

export const withDoubt = (job: Job, problems: readonly StoreProblem[]): Job =>
  mayBeRunning(job, problems) ? { ...job, isUnverified: true } : job

export type Tone = 'good' | 'bad' | 'warn' | 'busy' | 'idle'

/** In the order of the list. */
export const GROUPS = ['problems', 'running', 'paused', 'other'] as const

export interface Health {
  readonly group: (typeof GROUPS)[number]
  readonly word: string
  readonly tone: Tone
}

/** A page assesses each job several times, and computing planned times is slow. */
const rerunsLeft = new WeakMap<Job, boolean>()

export function assess(job: Job, wall: number): Health {
  const health = assessState(job, wall)
  if (health.group === 'problems') return health
  if (!rerunsLeft.has(job)) rerunsLeft.set(job, hasRerunsLeft(job))
  return rerunsLeft.get(job) ? { group: 'problems', word: 'work undone', tone: 'warn' } : health
}

function assessState(job: Job, wall: number): Health {
  const { isMissing, problem, state, replicas, detailsError, runs } = job
  if (job.isUnverified && problem === 'failed') return { group: 'problems', word: 'unknown', tone: 'warn' }
  const ended = runs.find(({ outcome }) => outcome !== 'running')
  if (problem === 'failed' && ended && wasStopped(ended)) return { group: 'problems', word: 'stopped', tone: 'warn' }
  if (isMissing || problem) return { group: 'problems', word: problem ?? 'missing', tone: 'bad' }
  if (describeLongRun(job, wall)) return { group: 'problems', word: 'unusually long', tone: 'warn' }
  if (state === 'paused') return { group: 'paused', word: state, tone: 'warn' }
  if (state === 'running') return { group: 'running', word: state, tone: 'busy' }
  if (replicas?.state === 'absent') return { group: 'problems', word: 'no replica', tone: 'bad' }
  if (job.isLate) return { group: 'problems', word: 'late', tone: 'warn' }
  if (job.waitsForPlace) return { group: 'problems', word: 'waiting', tone: 'warn' }
  if (detailsError !== undefined) return { group: 'problems', word: 'incomplete', tone: 'warn' }
  if (runs[0]?.outcome === 'unrecorded') return { group: 'other', word: 'unrecorded', tone: 'idle' }
  return { group: 'other', word: state === 'ok' ? 'OK' : state, tone: state === 'ok' ? 'good' : 'idle' }
}

export const isRunning = ({ runs }: Job): boolean => runs.some(({ outcome }) => outcome === 'running')

/** Says why the job needs attention, is paused or is late. */
export function reasonsOf(job: Job, wall: number): string[] {
  if (job.isMissing) return ['the job is expected, but has no history']
  if (job.isUnverified) return [(job.problem !== 'failed' && explain(job, wall)) || [], UNVERIFIED].flat()
  const unattended = job.replicas?.state === 'absent' ? explainReplicas(job) : ''
  const reasons = [explain(job, wall), describeLongRun(job, wall), describeWaitForPlace(job), unattended]
  return [...reasons, job.detailsError].flatMap((reason) => reason || [])
}
