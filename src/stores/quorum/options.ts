/** What `quorumStore` is given, checked on entry. */

import type { Environment } from '../../runtime/environment.js'
import type { Store } from '../../store.js'
import * as check from '../../util/validate.js'

export interface QuorumOptions {
  /**
   * Allow one or two members. Two lose their quorum with either of them, so they are worse than one; for tests and for a move from one
   * server to three. Default `false`.
   */
  readonly allowFewer?: boolean
  /** Allow members that only this host or this process can reach (SQLite, memory). For tests. Default `false`. */
  readonly allowLocalMembers?: boolean
  /** `'none'`: leases without fences, for members that cannot raise theirs to a given number. Every fence is then 0. */
  readonly fencing?: 'none'
  /**
   * For how long a member that says nothing is waited for, in ms, where the others do not decide without it; twice as long where
   * most say nothing. Default: a twentieth of the TTL, from 5 to 1,500.
   */
  readonly memberTimeoutMs?: number
  /** Clock and randomness. Default: the system's. */
  readonly environment?: Environment
}

const NAMES = ['allowFewer', 'allowLocalMembers', 'fencing', 'memberTimeoutMs', 'environment']
const MAX_MEMBERS = 15
const MAX_TIMEOUT_MS = 60_000

/** @throws TypeError for what cannot form a quorum, RangeError for a value out of bounds. */
export function checked(members: readonly Store[], options: QuorumOptions): QuorumOptions {
  if (!Array.isArray(members)) throw new TypeError('quorumStore: the first argument must be an array of stores')
  check.knownOptions('quorumStore', options, NAMES)
  const { allowFewer = false, allowLocalMembers = false, fencing, memberTimeoutMs } = options
  check.boolean('allowFewer', allowFewer)
  check.boolean('allowLocalMembers', allowLocalMembers)
  if (fencing !== undefined && fencing !== 'none')
    throw new TypeError(`fencing must be 'none' or left out, but got ${String(fencing)}`)
  if (memberTimeoutMs !== undefined) check.positiveDuration('memberTimeoutMs', memberTimeoutMs, MAX_TIMEOUT_MS)
  checkMembers(members, allowFewer)
  for (const [index, member] of members.entries()) {
    const who = `member ${index + 1} of the quorum (${member.name})`
    if (member.traits.scope !== 'network' && !allowLocalMembers) {
      throw new TypeError(
        `${who} is not a server on the network: processes on other hosts would each have one of their own, and all of them a majority; ` +
          'use stores such as redisStore, or allowLocalMembers in tests',
      )
    }
    if (fencing !== 'none' && !(member.traits.fenceFloor && member.traits.fencing !== 'none')) {
      throw new TypeError(
        `${who} cannot raise its fence to a given number, so those of the quorum would go back; leave it out, or give fencing: 'none'`,
      )
    }
  }
  return options
}

function checkMembers(members: readonly Store[], allowFewer: boolean): void {
  const wrong = members.findIndex((member) => typeof member?.acquire !== 'function' || member.traits === undefined)
  if (wrong >= 0) throw new TypeError(`quorumStore: member ${wrong + 1} is not a store, such as redisStore(client)`)
  if (new Set(members).size < members.length)
    throw new TypeError('quorumStore: the same store was given twice, and its vote would count twice')
  const least = allowFewer ? 1 : 3
  if (members.length < least || members.length > MAX_MEMBERS) {
    throw new TypeError(
      `a quorum has ${least} to ${MAX_MEMBERS} members, but got ${members.length}` +
        (members.length > 0 && members.length < 3 ? ': fewer than 3 bear no failure at all; allowFewer allows it' : ''),
    )
  }
}
