/** Validates the arguments of `quorumStore` and derives the quorum's traits and tuning from its members. */

import type { Environment } from '../../runtime/environment.js'
import type { Store, StoreTraits, StoreTuning, TtlAdvice } from '../../store.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import { DEFAULT_TUNING } from '../../util/default-tuning.js'
import { applyTable, duration, OFF_BY_DEFAULT, type OptionTable, only } from '../../util/option-table.js'
import { commonTtlLimits } from '../shared/options.js'

/** The options of `quorumStore()`. */
export interface QuorumOptions {
  /**
   * Allows one or two members, for tests or for migrating from one server to three. Two members are less available than
   * one, because both are required. Default `false`.
   */
  readonly allowFewer?: boolean
  /** Allows members that are local to a host or process (SQLite, memory). For tests. Default `false`. */
  readonly allowLocalMembers?: boolean
  /** `'none'` disables fencing, which allows members without the `fenceFloor` trait. Every fencing token is then 0. */
  readonly fencing?: 'none'
  /**
   * How long to wait for a member whose vote is needed, in ms. The wait is doubled if no majority has responded.
   * Default: TTL / 20, limited to between 5 and 1,500, and raised for distant members.
   *
   * For distant members, the default is four round trips, but at most a sixth of the TTL or 5 s. You can set up to
   * 60,000. If calls fail because the members are slow, raise `ttlMs` instead, which also extends the call's timeout.
   */
  readonly memberTimeoutMs?: number
  /** The source of time and randomness. Default: the system environment. */
  readonly environment?: Environment
}

const RULES = {
  allowFewer: OFF_BY_DEFAULT,
  allowLocalMembers: OFF_BY_DEFAULT,
  fencing: { check: only('none') },
  memberTimeoutMs: { check: duration(1, 60_000) },
  environment: {},
} satisfies OptionTable<QuorumOptions>

const MAX_MEMBERS = 15
/** A shorter TTL leaves no time to collect the votes. */
const TTL_MIN_MS = 50

/**
 * Validates the members and options, and returns the options.
 * @throws TypeError if the members cannot form a quorum, or RangeError if a value is out of range.
 */
export function validateOptions(
  members: readonly Store[],
  options: AllowUndefined<QuorumOptions>,
): AllowUndefined<QuorumOptions> {
  if (!Array.isArray(members)) throw new TypeError('quorumStore: the first argument must be an array of stores')
  const { allowFewer, allowLocalMembers, fencing } = applyTable('quorumStore', options, RULES)
  validateMembers(members, allowFewer)
  for (const [index, member] of members.entries()) {
    const subject = `member ${index + 1} of the quorum (${member.name})`
    if (!member.plainKeyOf && members.some(({ plainKeyOf }) => plainKeyOf)) {
      throw new TypeError(
        `${subject} has no plain key, so another library could reach a majority too; ` +
          'set plainKey (plain-key in a URL) on every member',
      )
    }
    if (member.traits.scope !== 'network' && !allowLocalMembers) {
      throw new TypeError(
        `${subject} is not a network store, so processes on different hosts could each reach a majority; ` +
          'use a store such as redisStore, or set allowLocalMembers in tests',
      )
    }
    if (fencing !== 'none' && !(member.traits.fenceFloor && member.traits.fencing !== 'none')) {
      throw new TypeError(
        `${subject} cannot raise its fencing token to a given value, so the quorum's tokens could decrease; ` +
          "replace the member or set fencing: 'none'",
      )
    }
  }
  return options
}

function validateMembers(members: readonly Store[], allowFewer: boolean): void {
  const wrong = members.findIndex((member) => typeof member?.acquire !== 'function' || member.traits === undefined)
  if (wrong >= 0) throw new TypeError(`quorumStore: member ${wrong + 1} must be a store, such as redisStore(client)`)
  if (new Set(members).size < members.length)
    throw new TypeError('quorumStore: the same store is listed twice, so its vote would count twice')
  const min = allowFewer ? 1 : 3
  if (members.length < min || members.length > MAX_MEMBERS) {
    throw new TypeError(
      `a quorum must have ${min} to ${MAX_MEMBERS} members, but got ${members.length}` +
        (members.length > 0 && members.length < 3
          ? '; fewer than 3 tolerate no failure (set allowFewer to accept this)'
          : ''),
    )
  }
}

/** Returns the lowest of each limit among the members, since every call goes to all of them. */
export function combineTuning(members: readonly Store[]): StoreTuning {
  const lowest = (limit: keyof typeof DEFAULT_TUNING) =>
    Math.min(...members.map(({ tuning }) => tuning?.[limit] ?? DEFAULT_TUNING[limit]))
  const [connectTimeout] = members
    .flatMap(({ tuning }) => tuning?.connectTimeout ?? [])
    .sort((a, b) => (b.ms ?? 0) - (a.ms ?? 0))
  const intervals = members.flatMap(({ tuning }) => tuning?.maxRenewEveryMs ?? [])
  // Every call goes to every member, and the client must process all replies within the short member timeout.
  return {
    maxCalls: Math.min(lowest('maxCalls'), 512),
    maxRenewals: lowest('maxRenewals'),
    maxWaitersPerKey: lowest('maxWaitersPerKey'),
    ...(intervals.length > 0 && { maxRenewEveryMs: Math.min(...intervals) }),
    ...(connectTimeout && { connectTimeout }),
    replaysHints: members.every(({ tuning }) => tuning?.replaysHints),
  }
}

/** Names the option of the member with the lowest limit, and assumes the slowest failover. */
export function combineTtlAdvice(members: readonly Store[]): TtlAdvice {
  const limit = members.toSorted((a, b) => a.traits.ttlMaxMs - b.traits.ttlMaxMs)[0]?.ttlAdvice?.limit
  const longest = (field: 'minTtlMs' | 'extraMs') =>
    Math.max(...members.map(({ ttlAdvice }) => ttlAdvice?.failover?.[field] ?? 0))
  const failover = { minTtlMs: longest('minTtlMs'), extraMs: longest('extraMs') }
  const hasSessions = members.some(({ traits }) => traits.expiry === 'session')
  return { ...(limit && { limit }), ...(!hasSessions && { failover }) }
}

/** Returns the weakest value of each trait among the members, since any majority can decide a request. */
export function combineTraits(members: readonly Store[], isFenced: boolean): StoreTraits {
  const all = members.map(({ traits }) => traits)
  const every = (is: (traits: StoreTraits) => boolean) => all.every(is)
  const some = (is: (traits: StoreTraits) => boolean) => all.some(is)
  return {
    fencing: !isFenced ? 'none' : every(({ fencing }) => fencing === 'durable') ? 'durable' : 'volatile',
    fenceFloor: isFenced,
    expiry: some(({ expiry }) => expiry === 'session')
      ? 'session'
      : every(({ expiry }) => expiry === 'host-clock')
        ? 'host-clock'
        : 'server-clock',
    // Revocation is enforced as long as the members that would still renew cannot form a majority.
    revoke:
      all.filter(({ revoke }) => revoke !== 'refuses-renewal').length <= (all.length - 1) / 2
        ? 'refuses-renewal'
        : some(({ revoke }) => revoke === 'force-only')
          ? 'force-only'
          : 'asks',
    // The wait queue is on one member, and new callers can bypass it while that member is unreachable.
    order: 'none',
    wakeup: every(({ wakeup }) => wakeup === 'notify') ? 'notify' : 'poll',
    scope: some(({ scope }) => scope === 'process')
      ? 'process'
      : some(({ scope }) => scope === 'host')
        ? 'host'
        : 'network',
    lockDelay: every(({ lockDelay }) => lockDelay),
    detachable: every(({ detachable }) => detachable),
    listsNames: every(({ listsNames }) => listsNames),
    ttlMinMs: Math.max(TTL_MIN_MS, ...all.map(({ ttlMinMs }) => ttlMinMs)),
    ...commonTtlLimits(all),
    ttlGranularityMs: Math.max(...all.map(({ ttlGranularityMs }) => ttlGranularityMs)),
  }
}
