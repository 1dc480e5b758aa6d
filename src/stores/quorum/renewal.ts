import { StoreError } from '../../errors.js'
import type { CallOptions, HeldRef, LossReason, RenewOutcome } from '../../store.js'
import { CallContext } from '../../util/cancellation.js'
import { type Board, ownGrant } from './board.js'
import type { Member } from './member.js'
import { type Answers, poll } from './poll.js'
import { Tenure } from './tenure.js'
import { noMajority } from './verdict.js'

/** The most telling first. */
const REASONS: readonly LossReason[] = ['revoked', 'taken', 'session', 'missing']

/**
 * Restores the TTL at every member that granted. A vote is "my own grant, unbroken": a majority of them proves that no other owner
 * can have had a majority in between. Then the lease is taken also where it is not, so that it does not hang on a bare majority.
 */
export async function renew(board: Board, held: HeldRef, call: CallOptions): Promise<RenewOutcome> {
  const known = board.tenureOf(held)
  const tenure = known ?? (await learn(board, held, call))
  if (tenure.fence !== held.fence) return TAKEN
  // Where it is gone it may have been taken away, and the others are about to hear of it: while a lease of this length could end, nobody is asked
  // for it again. When it has been renewed for so long afterwards, it was a clock, or a memory.
  const barredUntil = board.environment.clock.now() + tenure.claim.ttlMs
  const outcome = await poll(
    board,
    board.members.all.filter((member) => tenure.fenceAt(member) !== undefined),
    // Twice: a majority decides at once, so that only where there is none anybody is waited for.
    2 * board.patienceMs(held.ttlMs),
    (member) => {
      const own = tenure.fenceAt(member) ?? held.fence
      const answer = member.ask(call, (store) => store.renew(ownGrant(held, own, held.fence), call))
      return answer.then((said) => {
        // The same owner with another fence is another grant there: nothing says that nobody had it in between (I5).
        const isGone = said.kind === 'lost' || said.fence !== own
        if (isGone) tenure.lost(member, barredUntil)
        // Who has no vote for a new lease has none for this one: when its clock is set right, the lease may end there.
        else if (member.excluded !== null) throw new StoreError(member.excluded, 'unknown')
        return isGone && said.kind === 'renewed' ? TAKEN : said
      })
    },
    (answers) => judge(answers, board.members.all),
  )
  if (outcome.kind === 'renewed') {
    tenure.endsAt = board.environment.clock.now() + outcome.ttlMs + held.lockDelayMs
    if (!known) board.adopt(tenure)
    if (!tenure.isSpent) mend(board, tenure, held)
    return { ...outcome, fence: held.fence }
  }
  return outcome
}

const TAKEN: RenewOutcome = { kind: 'lost', reason: 'taken' }

function judge(answers: Answers<RenewOutcome>, all: readonly Member[]): RenewOutcome | undefined {
  const { need, members, values } = answers
  const renewed = values.filter((value) => value.kind === 'renewed')
  if (renewed.length >= need) {
    return { kind: 'renewed', fence: 0n, ttlMs: Math.min(...renewed.map(({ ttlMs }) => ttlMs)) }
  }
  const lost = values.flatMap((value) => (value.kind === 'lost' ? [value.reason] : []))
  // Without these there is no majority any more, whatever the others say.
  if (members.length - lost.length < need) {
    return { kind: 'lost', reason: REASONS.find((reason) => lost.includes(reason)) ?? 'missing' }
  }
  if (!answers.isLast) return undefined
  const told = new Map(answers.told(({ kind }) => kind))
  const known = all.map((member) => [member, told.has(member) ? told.get(member) : 'does not have it'] as const)
  throw noMajority(known, need, 'unknown')
}

/**
 * Takes the lease where this owner does not have it: members that were out of reach or held by another when it was granted, or that
 * have lost it since. Not at once where it was taken away: that would undo a revoke.
 */
function mend(board: Board, tenure: Tenure, held: HeldRef): void {
  const now = board.environment.clock.now()
  for (const member of board.members.all) {
    if (tenure.fenceAt(member) !== undefined || tenure.mending & member.bit || member.excluded !== null) continue
    // What it may have granted unheard may have been taken away as well.
    if (tenure.mayStandAt(member) && !tenure.barred?.has(member)) tenure.lost(member, now + held.ttlMs)
    if (now < (tenure.barred?.get(member) ?? now)) continue
    tenure.mending |= member.bit
    const end = () => {
      tenure.mending &= ~member.bit
    }
    board.inBackground(takeIn(board, tenure, held, member).finally(end))
  }
}

async function takeIn(board: Board, tenure: Tenure, held: HeldRef, member: Member): Promise<void> {
  if (!member.server) await board.members.admit(member)
  const { ttlMs, lockDelayMs, fence: fenceFloor, life = tenure.claim.life } = held
  const claim = { ...tenure.claim, ttlMs, lockDelayMs, minHoldMs: 0, fenceFloor, queue: false, life }
  if (tenure.isSpent) return
  tenure.asks(member)
  const call = new CallContext()
  const outcome = await member.ask(call, (store) => store.acquire(claim, call))
  if (outcome.kind !== 'granted') return
  if (tenure.isSpent) board.giveBack(member, tenure)
  else tenure.granted(member, outcome.fence)
}

/** A lease that another process took: what each member granted is what it shows, and its owner proves the rest. */
async function learn(board: Board, held: HeldRef, call: CallOptions): Promise<Tenure> {
  const { key, owner, ttlMs, lockDelayMs, fence } = held
  const tenure = new Tenure({
    key,
    owner,
    ttlMs,
    lockDelayMs,
    minHoldMs: 0,
    fenceFloor: 0n,
    queue: false,
    life: 'outlives-process',
  })
  const look = (member: Member) => member.ask(call, (store) => store.inspect(key, call))
  await poll(board, board.members.all, board.patienceMs(ttlMs), look, (answers) => {
    if (!answers.isLast) return undefined
    let known = 0
    for (const member of answers.members) {
      const answer = answers.of(member)
      const holding = answer && 'value' in answer ? answer.value : null
      // Above the lease's fence are only grants that came when it was decided, and such as are another's.
      if (!holding || holding.fence > fence) continue
      tenure.granted(member, holding.fence)
      known++
    }
    const failed = answers.members.length - answers.values.length
    if (known < answers.need && known + failed >= answers.need)
      throw noMajority(answers.told(String), answers.need, 'none')
    return true
  })
  tenure.fence = fence
  return tenure
}
