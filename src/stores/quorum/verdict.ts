import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { AcquireOutcome } from '../../store.js'
import { isPermanent, markPermanent } from '../../util/permanent-error.js'
import type { Vote } from './ballot.js'
import { type Member, mayStand } from './member.js'

type Votes = readonly (readonly [Member, Vote | null])[]

/**
 * What a lost attempt means. Held: another's claims stand in the way, not an outage. Not ready: with those who must not grant yet, and those who were
 * not heard, there would be a majority. Otherwise no verdict, and every member's answer is in it.
 * @throws StoreError
 */
export function verdictOf(votes: Votes, need: number, chair: Member, wasReleased: boolean): AcquireOutcome {
  const all = votes.map(([, vote]) => vote)
  const of = <K extends Vote['kind']>(kind: K) =>
    all.filter((vote): vote is Extract<Vote, { readonly kind: K }> => vote?.kind === kind)
  const [granted, held, notReady] = [of('granted'), of('held'), of('not-ready')]
  const chaired = votes.find(([member]) => member === chair)?.[1]
  const answers = granted.length + held.length
  if (chaired?.kind === 'held' || (held.length > 0 && answers >= need) || held.length > votes.length - need) {
    const { holder, retryAfterMs } = chaired?.kind === 'held' ? chaired : (held[0] as (typeof held)[0])
    return {
      kind: 'held',
      queued: false,
      ...(holder !== undefined && { holder }),
      ...(retryAfterMs !== undefined && { retryAfterMs }),
    }
  }
  // Nobody waited for these, since there could be no majority by then.
  const unheard = votes.filter(([member, vote]) => vote === null && !member.isSilent).length
  if (notReady.length > 0 && answers + notReady.length + unheard >= need) {
    // Ready when the last one is that is needed, as far as they have said.
    const waits = notReady.map(({ retryAfterMs }) => retryAfterMs).sort((a, b) => a - b)
    const missing = Math.min(Math.max(need - answers, 1), waits.length)
    const others = votes.filter(([member, vote]) => (vote ? !isAnswer(vote) : member.isSilent))
    const why = `too few members are ready (${need} of ${votes.length} are needed): ${together(others.map(([member, vote]) => [member, said(member, vote)]))}`
    return { kind: 'not-ready', why, retryAfterMs: waits[missing - 1] ?? 0 }
  }
  const answered = votes.map(([member, vote]) => [member, said(member, vote)] as const)
  // Such as a fence that could not be raised while the grants lasted.
  const what = granted.length >= need ? 'no majority in time' : undefined
  throw noMajority(answered, need, wasReleased ? 'released' : undefined, what)
}

const isAnswer = ({ kind }: Vote): boolean => kind === 'granted' || kind === 'held'

const said = ({ isSilent }: Member, vote: Vote | null): unknown => {
  if (vote === null) return isSilent ? 'no answer' : 'not waited for'
  if (vote.kind === 'failed') return vote.error
  if (vote.kind === 'granted') return 'granted it, and was given it back'
  return vote.kind === 'held'
    ? `held${vote.holder === undefined ? '' : ` by ${vote.holder}`}`
    : `not ready: ${vote.why}`
}

/** Without the member's name, which some errors begin with. */
function textOf({ place }: Member, answer: unknown): string {
  const text = answer instanceof Error ? answer.message : String(answer)
  return text.startsWith(place) ? text.slice(place.length).replace(/^:? /, '') : text
}

/** What several members say alike stands there once. */
function together(answers: readonly (readonly [Member, unknown])[]): string {
  const places = new Map<string, string[]>()
  for (const [member, answer] of answers) {
    const text = textOf(member, answer)
    places.set(text, [...(places.get(text) ?? []), member.place])
  }
  return [...places].map(([text, at]) => `${at.join(' and ')}: ${text}`).join('; ')
}

/**
 * No verdict, with what each member said: its error, or a text. Where so many are unsafe that there can be no majority
 * without them, it is that.
 */
export function noMajority(
  answers: readonly (readonly [Member, unknown])[],
  need: number,
  effect?: StoreError['effect'],
  what = 'no majority',
): StoreError | StoreUnsafeError {
  const errors = answers.map(
    ([member, answer]) =>
      new Error(`${member.place}: ${textOf(member, answer)}`, answer instanceof Error ? { cause: answer } : {}),
  )
  const message = `${what} (${need} of ${answers.length} are needed): ${together(answers)}`
  const unsafe = answers.map(([, answer]) => answer).filter((answer) => answer instanceof StoreUnsafeError)
  // A release may go to fewer members than a majority.
  const spare = Math.max(answers.length - need, 0)
  if (unsafe.filter(isPermanent).length > spare) return markPermanent(new StoreUnsafeError(message))
  if (unsafe.length > spare) return new StoreUnsafeError(message)
  const stands = answers.some(([, answer]) => answer instanceof Error && mayStand(answer))
  return new StoreError(message, effect ?? (stands ? 'unknown' : 'none'), { errors })
}

/** The vote of a member that has none at the moment. */
export const without = ({ excluded }: Member, vote: Vote): Vote =>
  vote.kind === 'granted' ? { kind: 'failed', error: new StoreError(excluded ?? '', 'unknown') } : vote

export const larger = (a: bigint, b: bigint): bigint => (a > b ? a : b)
