/**
 * Warns a replica whose clock is far ahead of the store's, because it runs jobs early and uses up their slots. The
 * difference does not show which clock is wrong, so nothing is refused.
 */
import { MAX_SKEW_MS } from '../history/record.js'
import type { Jobs } from '../jobs.js'

/** The store is asked again once the wall clock has jumped ahead by this much. */
const JUMP_MS = 60_000

/** How far the wall clock was ahead of the monotonic one, at its lowest since the store was asked. */
const offsets = new WeakMap<Jobs, number>()

/** Call this when a schedule has read its history. No job waits for the answer, and a failure is ignored. */
export function compareWithStoreClock(jobs: Jobs): void {
  const { clock, sideRecords, host } = jobs
  // Read before the request, so that a slow answer cannot make this clock look ahead.
  const wallMs = clock.wall()
  const [offsetMs, lowestMs = Number.NEGATIVE_INFINITY] = [wallMs - clock.now(), offsets.get(jobs)]
  const hasJumped = offsetMs > lowestMs + JUMP_MS
  if (hasJumped || offsetMs < lowestMs) offsets.set(jobs, offsetMs)
  if (!hasJumped) return
  const { store } = sideRecords.registry.dispatcher
  const options = { namespace: host.settings.namespace, brief: true, incidentsOnly: true }
  sideRecords
    .call("read the store's clock", async (call) => store.probe(Object.assign(call, options)))
    .then((probe) => warnIfAhead(jobs, wallMs, probe?.serverTimeMs ?? wallMs))
    .catch(() => {})
}

function warnIfAhead({ host }: Jobs, wallMs: number, serverTimeMs: number): void {
  if (!(wallMs - serverTimeMs > MAX_SKEW_MS)) return
  const [own, theirs] = [wallMs, serverTimeMs].map((time) => new Date(time).toJSON())
  const message =
    `This host's clock reads ${own}, but the store's reads ${theirs}. Correct the one that is wrong. If it is this ` +
    "host's, its scheduled jobs run early, and the other replicas then skip those times."
  host.settings.warn('HOLDFAST_SCHEDULE_CLOCK', message, 'store')
}
