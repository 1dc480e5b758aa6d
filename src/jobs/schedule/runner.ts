/** What a schedule asks of the code that does its runs: `schedule()` in the library, and `holdfast cron`. */
import type { Lease } from '../../core/lease.js'
import type { AcquireRequest } from '../../core/options.js'
import type { SlotRun } from '../run/finish.js'
import type { ScheduledRun } from './options.js'

/** One try at a planned time or a trigger. */
export interface DueRun {
  /** The run that `begin` returns can be for a later time. */
  readonly plannedAt: number
  readonly triggered?: true
  /** Describes the lease, and is cancelled when the schedule stops. */
  readonly request: AcquireRequest
  /** Call this with the job's lease. If it resolves with a run, do the work and end the run. Then release the lease. */
  begin(lease: Lease): Promise<(ScheduledRun & { readonly run: SlotRun }) | null>
  /** Call this with a store error that the runner handles itself, so that a miss can name it. */
  failed(error: unknown): void
  /** Call this if the key was held, with the holder's label if it is known. */
  held(holder: string | undefined): void
  /** Call this as the work begins, so that another schedule may start. */
  working(): void
  /** Returns whether a planned time will not start, because it came during a run. */
  isSkipped(plannedAt: number): boolean
}

/** Tries once to acquire the key, and if that succeeds, does the run. Rejects if the work or the store fails. */
export type Runner = (due: DueRun) => Promise<void>
