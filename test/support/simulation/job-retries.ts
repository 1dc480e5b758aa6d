/** How many retries the rules of `job-health` expect for the planned time of a run. */
import { SECOND } from './fleet.js'

function retriesAfter({ runs, options }, run, isRecorded): number {
  const shutdowns = runs.filter(
    (each) => each.wasShutDown && each.plannedAt === run.plannedAt && each.attempt <= run.attempt && isRecorded(each),
  )
  return options.retries && options.retries + Math.min(shutdowns.length, 5)
}

/** No attempt follows, even if every shutdown was recorded. */
export const isLastAttempt = (world, run): boolean => run.attempt > retriesAfter(world, run, () => true)

/** Another attempt is allowed, even if a fault has hidden a shutdown. */
export const hasRetryLeft = (world, run): boolean =>
  run.attempt <= retriesAfter(world, run, ({ to }) => !world.isDisturbed(to - SECOND, to + 5 * SECOND))
