/** What several sentinels say, taken together. */
import { type Address, formatAddress } from '../../util/address.js'
import { listOf, textOf } from './replies.js'

export interface Answer {
  readonly address: Address
  /** The version of the configuration: grows with every failover, and is never given twice. */
  readonly epoch: number
  /** How many other sentinels it knows. */
  readonly others: number
}

/** The answer to both questions, or `null` where it knows no such master. */
export function answerIn(addressReply: unknown, masterReply: unknown): Answer | null {
  if (addressReply === null) return null
  const [host, port] = listOf(addressReply).map(textOf)
  const flat = listOf(masterReply).map((each) => (Array.isArray(each) ? '' : textOf(each)))
  const facts = new Map(flat.flatMap((name, i) => (i % 2 === 0 ? [[name, flat[i + 1] ?? ''] as const] : [])))
  const address = { host: host ?? '', port: Number(port) }
  const epoch = Number(facts.get('config-epoch'))
  const others = Number(facts.get('num-other-sentinels'))
  // Who carries a failover out names the new master at once, and its epoch only when it is done.
  const isAhead = facts.get('ip') !== address.host || Number(facts.get('port')) !== address.port
  return { address, epoch: isAhead ? epoch + 1 : epoch, others }
}

/** `waiting`: not answered yet. */
export type Said = Answer | Error | 'waiting'

/** At least half: a failover that was decided without any of them would have been decided without a majority. */
export const neededOf = (sentinels: number): number => Math.ceil(sentinels / 2)

/** More than half say the same: what the others may say changes nothing. */
export function isSettled(said: readonly Said[]): boolean {
  if (!said.includes('waiting')) return true
  const answers = said.filter(isAnswer)
  return answers.length > said.length / 2 && answers.every((each) => isSame(each, answers[0] as Answer))
}

const isAnswer = (each: Said): each is Answer => each !== 'waiting' && !(each instanceof Error)

const isSame = (one: Answer, other: Answer): boolean =>
  one.epoch === other.epoch && formatAddress(one.address) === formatAddress(other.address)

/**
 * The address with the highest epoch, where at least half of the sentinels have answered at all. Of two addresses with one epoch, which
 * only happens where somebody has set them by hand, the one that more of them name.
 * @throws Error that says what each of them has said.
 */
export function judge(sentinels: readonly Address[], said: readonly Said[], master: string): Address {
  const answers = said.filter(isAnswer)
  const told = () => sentinels.map((each, i) => `${formatAddress(each)}: ${textFor(said[i])}`).join('; ')
  if (answers.length === 0 && said.every((each) => each instanceof UnknownMasterError))
    throw new Error(
      `its sentinels know no master named ${JSON.stringify(master)}; give the name that is in their configuration`,
    )
  if (answers.length === 0) throw new Error(`none of its sentinels names the master (${told()})`)
  if (answers.length < neededOf(sentinels.length))
    throw new Error(`fewer than half of its sentinels name the master, so it may have been replaced (${told()})`)
  const epoch = Math.max(...answers.map((each) => each.epoch))
  const latest = answers.filter((each) => each.epoch === epoch)
  const votes = new Map<string, number>()
  for (const { address } of latest) votes.set(formatAddress(address), (votes.get(formatAddress(address)) ?? 0) + 1)
  const [first, second] = [...votes].sort(([, a], [, b]) => b - a)
  if (first && second && first[1] === second[1]) throw new Error(`its sentinels name different masters (${told()})`)
  return (latest.find(({ address }) => formatAddress(address) === first?.[0]) as Answer).address
}

const textFor = (said: Said | undefined): string => {
  if (said === undefined || said === 'waiting') return 'no answer'
  return said instanceof Error ? said.message : `names ${formatAddress(said.address)}`
}

/** A sentinel that does not know the name. */
export class UnknownMasterError extends Error {}
