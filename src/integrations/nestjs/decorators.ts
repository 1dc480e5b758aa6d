import type { Lease } from '../../core/lease.js'
import { describeUnknownOption } from '../../core/options.js'
import { SCHEDULE_OPTIONS, type ScheduledRun, type ScheduleOptions } from '../../jobs/schedule/options.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import * as check from '../../util/validate.js'
import { metadata } from './framework.js'
import { expectModule } from './missing-module.js'

/** The options of `schedule()`, and those of `@Cron` that apply across replicas. */
export interface DistributedCronOptions extends Omit<AllowUndefined<ScheduleOptions>, 'cron' | 'timeZone'> {
  /** The job's key. All processes that use this name on one store share the runs. */
  readonly name: string
  /** An IANA name. Default: the zone of the host, as with `@Cron`. */
  readonly timeZone?: string | undefined
  /**
   * Keeps this process from scheduling the job. holdfast cannot start such a job later. For that, remove the decorator,
   * and call `schedule()` when you need the job.
   */
  readonly disabled?: boolean | undefined
  /**
   * Has no effect, because runs never overlap.
   *
   * With this option, `@Cron` skips a run that is due while the previous one is still working, whereas holdfast starts
   * that run late. To skip it, set `skipWhileRunning: true`.
   */
  readonly waitForCompletion?: true | undefined
}

/** What a parameter with `@CurrentRun()` receives. */
export interface CronRun extends ScheduledRun {
  readonly lease: Lease
}

export interface Declaration {
  readonly cron: string
  readonly options: DistributedCronOptions
  /** The positions of the parameters with `@CurrentRun()`. */
  runParameters(): readonly number[]
}

export const DECLARATION = Symbol.for('holdfast.nestjs.job')
const RUN_PARAMETERS = Symbol.for('holdfast.nestjs.runParameters')

const OPTIONS = ['name', 'disabled', 'waitForCompletion', ...SCHEDULE_OPTIONS.filter((name) => name !== 'cron')]
const ADVICE = new Map([
  ['utcOffset', "Set timeZone instead, such as 'Etc/GMT-2' for two hours ahead of UTC"],
  ['unrefTimeout', 'A job keeps the process running until app.close()'],
  ['threshold', 'Set catchUpMs to limit how late a run may start'],
  ['initialDelay', 'Jobs start after all onApplicationBootstrap() hooks, so wait in one of those'],
])

/**
 * Replaces `@Cron` of `@nestjs/schedule`: the method runs at each planned time in one replica, through `schedule()`.
 *
 * The `CronExpression` constants, inherited methods and the logging of errors work as they do with `@Cron`. The method
 * must be in a provider with the default scope and no request-scoped dependency, or the application does not start.
 * In place of `@weekdays`, which is refused, write `0 0 * * 1-5`.
 *
 * `SchedulerRegistry` does not list these jobs. Replace a job's `stop()` with `leases.pauseJob(name)`, and its
 * `start()` with `leases.resumeJob(name)`. Both calls affect all replicas.
 *
 * To end early at shutdown, check `lease.signal`, and not a flag that `onModuleDestroy()` sets. NestJS calls that hook
 * only after holdfast has waited for the job.
 *
 * When daylight saving time ends, a job with `CronExpression.EVERY_HOUR` runs at 02:00 only once, which leaves a gap of
 * two hours. To run it every 60 minutes on that night too, write `0 * * * *`.
 * @throws {TypeError} if the name is missing, or an option of `@Cron` has no equivalent.
 * @example
 * ```ts
 * import { DistributedCron } from 'holdfast/nestjs'
 *
 * export class Invoices {
 *   @DistributedCron('30 2 * * *', {
 *     name: 'invoices',
 *     timeZone: 'Europe/Berlin',
 *   })
 *   async send() {}
 * }
 * ```
 */
export function DistributedCron(cron: string, options: DistributedCronOptions): MethodDecorator {
  return (target, member, descriptor) => {
    const method: unknown = descriptor?.value
    if (typeof target === 'function' || typeof method !== 'function')
      throw new TypeError('@DistributedCron needs an instance method, and experimentalDecorators in tsconfig.json')
    const subject = `@DistributedCron on ${target.constructor.name}.${String(member)}()`
    checkArguments(subject, cron, options)
    if (metadata.getOwnMetadata(DECLARATION, target, member))
      throw new TypeError(`${subject}: the method has a schedule already; give each schedule its own method`)
    const declaration: Declaration = { cron, options, runParameters: () => runParametersOf(target, member) }
    // Another decorator may replace the function, and a mixin may copy it to another class.
    metadata.defineMetadata(DECLARATION, declaration, target, member)
    metadata.defineMetadata(DECLARATION, declaration, method)
    if (!options.disabled) expectModule(subject)
  }
}

function checkArguments(subject: string, cron: unknown, options: DistributedCronOptions): void {
  if (typeof cron === 'object' && cron !== null)
    throw new TypeError(`${subject}: pass a cron expression; for one date, keep @Cron and call leases.once() in it`)
  if (typeof cron !== 'string')
    throw new TypeError(
      `${subject}: the cron expression is ${check.describeValue(cron)}. A decorator runs before .env is loaded; ` +
        'for a configured expression, call schedule() with the injected Leases',
    )
  // A key derived from the class would change with a rename, and collide with another application's.
  if (typeof options?.name !== 'string' || options.name === '')
    throw new TypeError(`${subject}: pass a name that no other job in the store has, as in { name: 'invoices' }`)
  check.knownOptions(subject, options, OPTIONS, (name) => ADVICE.get(name) ?? describeUnknownOption(name, OPTIONS))
  if ((options.waitForCompletion ?? true) !== true)
    throw new TypeError(`${subject}: runs never overlap; remove waitForCompletion, or keep @Cron if they must`)
}

/**
 * Passes the lease and the planned time to a job's method. Other parameters receive nothing, as with `@Cron`.
 * @example
 * ```ts
 * import { type CronRun, CurrentRun, DistributedCron } from 'holdfast/nestjs'
 *
 * export class Invoices {
 *   @DistributedCron('30 2 * * *', { name: 'invoices' })
 *   async send(@CurrentRun() { lease, plannedAt }: CronRun) {
 *     console.log(plannedAt, lease.fence)
 *   }
 * }
 * ```
 */
export function CurrentRun(): ParameterDecorator {
  return (target, member, position) => {
    if (member === undefined) throw new TypeError('@CurrentRun needs a parameter of a method with @DistributedCron')
    metadata.defineMetadata(RUN_PARAMETERS, [...runParametersOf(target, member), position], target, member)
  }
}

const runParametersOf = (target: object, member: PropertyKey): readonly number[] =>
  metadata.getOwnMetadata(RUN_PARAMETERS, target, member) ?? []
