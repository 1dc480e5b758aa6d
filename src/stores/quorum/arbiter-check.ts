/** Checks a refusal by the arbiter, which is only one member and can have missed a release. */
import type { Holding } from '../../store.js'
import type { QuorumContext } from './context.js'
import { fanOut, untilMajority } from './fan-out.js'
import type { Member } from './member.js'
import type { VoteRequests } from './vote-requests.js'
import { noMajorityError } from './votes.js'

/**
 * A live contender contacts the other members right after winning the arbiter, so its grant is younger than one
 * timeout. A reservation for the next waiter has no age and is never stale. Other libraries have no arbiter.
 */
const isOld = (holding: Holding | null | undefined, timeoutMs: number): boolean =>
  holding?.isForeign === true || (holding?.heldForMs ?? 0) > timeoutMs

/** For an attempt that has a majority without the arbiter: resolves to whether the arbiter's lease is a leftover. */
export async function inspectArbiter(requests: VoteRequests, arbiter: Member, timeoutMs: number): Promise<boolean> {
  return isOld(await requests.inspect(arbiter).catch(() => null), timeoutMs)
}

/**
 * For a waiter, which sends its request only to the arbiter: resolves to whether the arbiter's lease is a leftover.
 * @throws StoreError if no majority responds.
 */
export function inspectMembers(
  context: QuorumContext,
  requests: VoteRequests,
  arbiter: Member,
  timeoutMs: number,
): Promise<boolean> {
  const { all, majority } = context.members
  return fanOut<Holding | null, boolean>(
    context,
    all,
    2 * timeoutMs,
    (member) => requests.inspect(member),
    (replies) => {
      const { values, isFinal } = replies
      const free = values.filter((holding) => holding === null).length
      if (values.length < majority) {
        if (!isFinal) return undefined
        const reports = replies.reports((holding) => (holding ? 'held' : 'free'))
        throw noMajorityError(reports, majority)
      }
      const pending = all.filter((member) => member.isHealthy && replies.valueAt(member) === undefined).length
      if (!isFinal && pending > 0 && free + pending >= majority) return undefined
      return free >= majority && isOld(replies.valueAt(arbiter), timeoutMs)
    },
    untilMajority,
  )
}
