/** What the buttons do. */
import { isScheduled } from '../display/job-reasons.js'
import type { Leases } from '../index.js'
import { isRunning, type Job } from './health.js'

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

export const ACTIONS = {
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
    perform: async (leases, key, by) => NOT_STOPPED[(await leases.stopJob(key, { by })).outcome],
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
