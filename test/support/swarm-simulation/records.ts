/** What a simulation records, and the tally of its checks. All times are true times. */

import type { JobPause, TriggerResult } from '../../../src/index.js'
import type { JobAlert } from '../../../src/jobs/schedule/index.js'
import type { Client } from './client.js'
import type { Action, Options } from './plan.js'

export class WorkError extends Error {}
export const CANCELLED = new Error('cancelled by the application')

export interface Call {
  readonly action: Action
  readonly client: Client
  /** The call's options, on top of the client's and the defaults. */
  readonly options: Options
  readonly startedAt: number
  readonly wallMs: number
  readonly holds: Hold[]
  /** Whether the store had answered an acquisition of this client before the call. */
  readonly hadReachedStore: boolean
  readonly isAfterClose: boolean
  abortedAt?: number
  /** When an election, a schedule or `leaders()` was told to stop. */
  stoppedAt?: number
  settledAt?: number
  result?: 'done' | 'held' | 'slot used' | 'paused' | 'failed'
  error?: Error & { code?: string; reason?: string }
  /** The call whose token this one adopts. */
  readonly source?: Call
  detachedAt?: number
  /** When `pauseJob()` returned, the earliest end of the pause, and what `history()` showed of it. */
  pause?: { readonly returnedAt: number; endsAt?: number; shown?: JobPause }
  trigger?: TriggerResult
  alerts?: JobAlert[]
}

/** One lease that was passed to the application. A group has one for each key or permit. */
export interface Hold {
  readonly call: Call
  /** The key of the lease, which for a permit is not that of the call. */
  readonly key: string
  readonly fence: bigint
  readonly readFence: bigint
  /** The owner tokens of its leases in the store. */
  readonly owners: readonly string[]
  readonly from: number
  /** Returns the time from which it was, or will be, invalid. */
  until(): number
  /** When the work ended or began to release the lease. */
  doneAt?: number
  loss?: { readonly reason: string; readonly at: number }
  /** When the application's signal aborted. */
  signalledAt?: number
  /** When the work ended, which can be after its release. */
  endedAt?: number
  hasReturned?: boolean
  /** The slot of `once()`, or the planned time of `schedule()`. */
  slot?: string | number
  attempt?: number
  isTriggered?: boolean
}

export const PROMISES = {
  exclusion: 'conflicting leases never overlap',
  'fence order': 'a later holder has a higher token',
  progress: 'every call ends, and a key that nobody else wants is granted soon',
  'no false loss': 'without faults, a lease ends only for a reason that the caller can name',
  'loss is reported': 'run() does not report success after a loss',
  errors: 'only documented errors, and no unhandled rejection',
  'close ends calls': 'close() refuses calls, ends leases and resolves in time',
  'nothing is left': 'no lease, timer or store call outlasts close()',
  revocation: 'a revoked lease ends soon',
  'once per slot': 'a slot runs once, and is skipped only if it has run',
  'one adoption': 'a token is adopted once, with its fencing token',
  'schedule runs': 'a planned time starts if the key is free',
  pause: 'no job starts in a pause',
  trigger: 'a trigger runs once, and soon if the key is free',
  inspection: 'inspect() and leaders() show a real holder',
} as const

export interface Violation {
  readonly promise: string
  readonly pattern: string
  readonly message: string
}

/** Counts how often each promise applied. A promise is a name in `PROMISES`, or the name of an option. */
export class Tally {
  readonly counts = new Map<string, number>()
  readonly violations: Violation[] = []

  expect(promise: string, subject: Call | string, isKept: unknown, describe: () => string): void {
    const pattern = typeof subject === 'string' ? subject : subject.action.pattern
    const id = `${promise}\t${pattern}`
    this.counts.set(id, (this.counts.get(id) ?? 0) + 1)
    if (isKept) return
    const name = typeof subject === 'string' ? subject : nameOf(subject)
    this.violations.push({ promise, pattern, message: `${name}: ${describe()}` })
  }
}

export const nameOf = ({ action }: Call): string => `${action.name} (${action.method})`
export const ms = (value: number | undefined): string => `${value?.toFixed(1)} ms`
