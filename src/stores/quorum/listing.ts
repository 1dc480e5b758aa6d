/** Runs a listing on all members. Its duration grows with the data, so a member is judged by its silence instead. */
import { setMaxListeners } from 'node:events'
import type { Timer } from '../../runtime/environment.js'
import type { CallOptions, Store } from '../../store.js'
import { CallContext, cancellationOf, unlessAborted } from '../../util/cancellation.js'
import { ITEMS_PER_TURN, Steps } from '../../util/steps.js'
import type { QuorumContext } from './context.js'
import { STRAGGLER_GRACE } from './fan-out.js'
import type { Member } from './member.js'
import { noMajorityError } from './votes.js'

/** Until a majority has finished, silence may last this many member timeouts: a store need not report its pages. */
const SILENCE_FACTOR = 120
/** Items count as progress too, but each report sets a timer. */
const REPORT_EVERY_MS = 10

/**
 * Passes on the items of every member, and returns those that have finished, which are at least a majority. This
 * bypasses `member.request`, which would take the duration for the member's latency.
 */
export async function listOnMembers<T>(
  context: QuorumContext,
  call: CallOptions,
  open: (store: Store, call: CallOptions) => AsyncIterable<T> | undefined,
  onItem: (item: T, member: Member) => void,
): Promise<Member[]> {
  const { clock } = context.environment
  const { all, majority } = context.members
  const listing = new CallContext()
  setMaxListeners(0, listing.signal)
  const stop = () => listing.abort()
  const startedAt = clock.now()
  const finished: Member[] = []
  let heardAt = startedAt
  let timer: Timer | undefined
  listing.reportProgress = () => {
    if (listing.aborted) return
    call.reportProgress?.()
    heardAt = clock.now()
    const graceMs = STRAGGLER_GRACE.ms + STRAGGLER_GRACE.times * (heardAt - startedAt)
    const isEnough = finished.length >= majority
    const silenceMs = isEnough ? Math.min(graceMs, context.inspectTimeoutMs) : context.timeoutMs() * SILENCE_FACTOR
    timer?.cancel()
    timer = clock.timer(Math.min(silenceMs, 2 ** 31 - 1), stop, { afterIo: true })
  }
  async function read(member: Member): Promise<void> {
    const steps = new Steps(listing, clock)
    let count = 0
    for await (const item of open(member.store, listing) ?? []) {
      if (listing.aborted) return
      onItem(item, member)
      if (clock.now() - heardAt >= REPORT_EVERY_MS) listing.reportProgress()
      if (++count % ITEMS_PER_TURN === 0) await steps.pauseIfDue()
    }
    finished.push(member)
    listing.reportProgress()
  }
  const signal = cancellationOf(call)
  signal.addEventListener('abort', stop)
  if (signal.aborted) stop()
  listing.reportProgress()
  const reportOf = (member: Member) =>
    unlessAborted(read(member), listing).then(
      () => [member, 'listed'] as const,
      (error) => [member, listing.aborted ? member.explain('no response') : error] as const,
    )
  const reports = await Promise.all(all.map(reportOf))
  stop()
  timer?.cancel()
  signal.removeEventListener('abort', stop)
  if (finished.length < majority) throw noMajorityError(reports, majority)
  return all.filter((member) => finished.includes(member))
}
