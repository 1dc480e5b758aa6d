/** The rules for a history of `playJob` in which an operator presses Reruns. They use none of holdfast's code. */
import { SECOND } from './fleet.js'
import { overlaps, playJob, time } from './job-world.js'

export const newPressTally = () => ({ offers: 0, sharedOffers: 0, redone: 0, refusals: 0, redoneElsewhere: 0 })

/** Only a planned time that has not succeeded is offered, and no press makes a time run after its success. */
function* pressRules({ runs, triggered, offers, presses, lives, outages, losses, wrongClocks }, tally) {
  const all = [...runs, ...triggered]
  // Nobody can know of a success that did not reach the store, or that the store has lost.
  const isOnRecord = ({ outcome, life, from, to }) =>
    outcome === 'succeeded' &&
    life.to > to + 2 * SECOND &&
    !overlaps(outages, from - 2 * SECOND, to + 2 * SECOND) &&
    !losses.some((loss) => loss > from - 2 * SECOND)
  const successBefore = (plannedAt: number, at: number) =>
    all.find((run) => run.plannedAt === plannedAt && run.to <= at && isOnRecord(run))
  for (const { plannedAt, at, isShared } of offers) {
    tally.offers++
    if (isShared) tally.sharedOffers++
    if (!lives.some(({ calendar }) => (plannedAt - calendar.offsetMs) % calendar.periodMs === 0))
      yield `never planned: ${time(plannedAt)} was offered at ${time(at)}`
    if (successBefore(plannedAt, at - 2 * SECOND)) yield `offered again: ${time(plannedAt)} at ${time(at)}`
  }
  tally.refusals += presses.filter(({ obstacle }) => obstacle).length
  for (const run of all) {
    if (!presses.some(({ plannedAt, at }) => plannedAt === run.plannedAt && at < run.from)) continue
    if (run.outcome === 'succeeded') tally[run.life.isOther ? 'redoneElsewhere' : 'redone']++
    // A replica whose clock is hours ahead runs times that are pressed for only later.
    const success = wrongClocks.length === 0 && successBefore(run.plannedAt, run.from)
    if (success && success !== run)
      yield `pressed twice: ${time(run.plannedAt)} succeeded at ${time(success.to)}, and ran again at ${time(run.from)}`
  }
}

/** Returns the violations in one history. */
export async function checkPresses(seed: number, tally = newPressTally(), under = {}): Promise<string[]> {
  const world = await playJob(seed, { ...under, presses: true })
  return [...pressRules(world, tally)].map((each) => `${each} (seed ${seed}: ${world.faults.join(', ')})`)
}
