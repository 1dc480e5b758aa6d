/** A run coordinator for the distributed tasks of node-cron. It does not import that package. */
import type { Lease } from '../core/lease.js'
import type { Leases } from '../core/leases.js'
import { MAX_MS } from '../core/options.js'
import { type Deferred, deferred } from '../util/async.js'
import * as check from '../util/validate.js'

export interface RunCoordinatorOptions {
  /** Prepended to the task's name to form the key. Default `'cron:'`. */
  readonly prefix?: string
  /** Ends the lease after this long, so that a run that never completes cannot block later ones. Default: no limit. */
  readonly maxHoldMs?: number
}

/** Implements the `RunCoordinator` interface of node-cron. */
export interface RunCoordinator {
  /** Ignores `ttlMs` (`distributedLease`), because the lease is renewed until `onComplete`. */
  shouldRun(key: string, ttlMs?: number): Promise<boolean>
  /** @throws {LeaseLostError} if the lease was lost during the run. node-cron logs the error. */
  onComplete(key: string): Promise<void>
  /** Returns the lease of a scheduled run, given the argument of the task function. */
  leaseFor(context: { readonly date: Date; readonly task?: { readonly name?: string | undefined } }): Lease
}

interface Run {
  readonly lease: Lease
  readonly work: Deferred
  /** Settles after the release. */
  readonly result: Promise<unknown>
}

/**
 * Creates a coordinator with which each scheduled time of a task runs at most once, and runs do not overlap.
 * @example
 * ```ts
 * import { connect } from 'holdfast/connect'
 * import { runCoordinator } from 'holdfast/node-cron'
 *
 * // Pass this to cron.setRunCoordinator().
 * const coordinator = runCoordinator(await connect(process.env.LOCK_URL), { maxHoldMs: 3_600_000 })
 * ```
 */
export function runCoordinator(leases: Leases, options: RunCoordinatorOptions = {}): RunCoordinator {
  check.leases(leases, ['once'])
  check.knownOptions('runCoordinator', options, ['prefix', 'maxHoldMs'])
  const { prefix = 'cron:', ...limits } = options
  if (prefix !== '') check.text('prefix', prefix, 255)
  if (limits.maxHoldMs !== undefined) check.positiveDuration('maxHoldMs', limits.maxHoldMs, MAX_MS)
  const runs = new Map<string, Run>()
  return {
    shouldRun: (key) =>
      new Promise((resolve, reject) => {
        const { name, slot } = parseRunKey(key)
        const result: Promise<unknown> = leases.once(prefix + name, { ...limits, slot }, (lease) => {
          const work = deferred()
          runs.set(key, { lease, work, result })
          resolve(true)
          return work.promise
        })
        result.then(() => resolve(false), reject)
      }),
    async onComplete(key) {
      const run = runs.get(key)
      runs.delete(key)
      run?.work.resolve()
      await run?.result
    },
    leaseFor({ date, task }) {
      const run = runs.get(`${task?.name}:${date.toISOString()}`)
      if (run) return run.lease
      throw new Error(
        `this run of ${JSON.stringify(task?.name)} has no lease. Schedule the task with { distributed: true } and ` +
          'this coordinator; task.execute() bypasses the coordinator',
      )
    },
  }
}

/** Splits `NAME:ISO_TIME`. The name can contain colons too. */
function parseRunKey(key: string): { name: string; slot: Date } {
  const [, name, time] = /^(.+):(\d{4}-\d\d-\d\dT[\d:.]+Z)$/s.exec(key) ?? []
  if (name !== undefined && time !== undefined) return { name, slot: new Date(time) }
  throw new TypeError(`the key must be NAME:ISO_TIME, as in node-cron 4.6, but got ${check.describeValue(key)}`)
}
