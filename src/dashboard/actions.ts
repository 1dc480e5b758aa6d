/** What the buttons do. */
import { countWaiting, isScheduled } from '../display/job-reasons.js'
import { missedTimes } from '../display/missed-times.js'
import { mayOfferRerun, timeToRerun } from '../display/undone.js'
import type { Leases } from '../index.js'
import type { RerunObstacle } from '../jobs/control/rerun.js'
import { isRunning, type Job } from './health.js'
import { link } from './html.js'
import { operatorApiOf } from './operator-api.js'

export interface Action {
  readonly label: string
  /** Shown before the operator confirms. */
  readonly effect: string
  appliesTo(job: Job): boolean
  /** Resolves with a reason if it has done nothing. */
  perform(leases: Leases, key: string, by: string, query: URLSearchParams): Promise<string | undefined>
}

const NOT_STOPPED: Partial<Record<string, string>> = {
  'not-running': 'the job is not running, and no retry is pending',
  ended: 'the run had already ended',
  unsupported: 'its replica has a version of holdfast that cannot stop a run; pause the job, and then revoke its lease',
}

const NOT_RERUN: Record<RerunObstacle, string> = {
  succeeded: 'the run for that time has succeeded meanwhile',
  running: 'a run for that time is in progress, or may be starting',
  queued: 'a run for that time is queued already, or may still start although it was withdrawn or seems missed',
  unlisted: 'the history no longer shows how that time ended; to run it anyway, use holdfast trigger --planned-at',
  unverified:
    'a run for that time has no recorded end, and may still be running or have succeeded; ' +
    'once you are sure that it has ended without doing the work, use holdfast trigger --planned-at',
}

/** The planned time that a rerun names, in the form of `toISOString()`. */
export function plannedAtOf(query: URLSearchParams): Date | undefined {
  const text = query.get('planned-at')
  const time = new Date(text ?? '')
  return text !== null && time.toJSON() === text ? time : undefined
}

export const offersReruns = (job: Job): boolean => !job.isUnverified && mayOfferRerun(job)

export const ACTIONS = {
  rerun: {
    label: 'Rerun',
    effect:
      'One replica runs the job for this planned time. Nothing runs if the time has succeeded meanwhile, ' +
      'is running or is queued.',
    appliesTo: (job) => offersReruns(job) && timeToRerun(job) !== undefined,
    async perform(leases, key, by, query) {
      const time = plannedAtOf(query)
      if (!time) throw new TypeError('planned-at must be a time such as 2026-03-04T01:30:00.000Z')
      const obstacle = await operatorApiOf(leases).rerun(key, time, by, missedTimes)
      return obstacle && NOT_RERUN[obstacle]
    },
  },
  trigger: {
    label: 'Run now',
    effect: 'One replica runs the job as soon as its key is free. The run gets the present as its planned time.',
    appliesTo: isScheduled,
    perform: async (leases, key, by) => void (await leases.triggerJob(key, { by })),
  },
  stop: {
    label: 'Stop run',
    effect: 'The replica is asked to end the run that is in progress when you confirm. The run is not retried.',
    appliesTo: (job) => isRunning(job) || job.retry !== undefined,
    async perform(leases, key, by) {
      const { outcome, triggers } = await leases.stopJob(key, { by })
      const reason = NOT_STOPPED[outcome]
      return reason && triggers ? `${reason}; a trigger is waiting, and a stop does not withdraw it` : reason
    },
  },
  withdraw: {
    label: 'Withdraw triggers',
    effect:
      'All triggers that are waiting when you confirm are withdrawn. This also stops a run that is in progress ' +
      'then, and cancels a pending retry.',
    appliesTo: (job) => countWaiting(job) > 0,
    async perform(leases, key, by) {
      const { outcome, triggers } = await leases.stopJob(key, { by, cancelTriggers: true })
      const reason = NOT_STOPPED[outcome]
      return reason && !triggers ? `no trigger is waiting, and ${reason}` : undefined
    },
  },
  resume: {
    label: 'Resume',
    effect: 'The job runs again from its next planned time.',
    appliesTo: ({ pause }) => pause !== undefined,
    perform: async (leases, key) => ((await leases.resumeJob(key)) ? undefined : 'the job is not paused'),
  },
  pause: {
    label: 'Pause',
    effect: 'No replica starts a planned run until the job is resumed. A run in progress continues.',
    appliesTo: ({ pause }) => pause === undefined,
    perform: async (leases, key, by, query) =>
      void (await leases.pauseJob(key, { by, reason: query.get('reason') || undefined })),
  },
} satisfies Record<string, Action>

export const findAction = (name: string | null): Action | undefined =>
  Object.entries(ACTIONS).find(([each]) => each === name)?.[1]

/**
 * These actions are sent as a basic one with a parameter, so that an `authorize()` that denies the basic one denies
 * them too. The parameter is sent twice, because during a deploy the pages and handlers of 0.9.5 use that form.
 */
const VARIANTS = [
  { name: 'rerun', action: 'trigger', parameter: 'planned-at' },
  { name: 'withdraw', action: 'stop', parameter: 'cancel-triggers' },
] as const

/** The address of a POST. */
export function addressOf(key: string, name: string, reason: string | undefined, time: Date | undefined): string {
  const variant = VARIANTS.find((each) => each.name === name)
  if (!variant) return link({ job: key, action: name, reason })
  return link({ job: key, action: variant.action }) + `&${variant.parameter}=${time?.toJSON() ?? 'yes'}`.repeat(2)
}

/** Returns `undefined` if a parameter has no single meaning, because `authorize()` may have judged it by another. */
export function requestedAction(key: string, query: URLSearchParams): Action | undefined {
  const isClear = [...query].every(([name, value]) =>
    VARIANTS.some(({ parameter }) => parameter === name) ? value === query.get(name) : query.getAll(name).length === 1,
  )
  const name = query.get('action')
  // Under its own name, a variant would get past `authorize()`.
  if (!isClear || query.get('job') !== key || VARIANTS.some((each) => each.name === name)) return undefined
  if ((query.get('cancel-triggers') ?? 'yes') !== 'yes') return undefined
  return findAction(VARIANTS.find(({ action, parameter }) => action === name && query.has(parameter))?.name ?? name)
}
