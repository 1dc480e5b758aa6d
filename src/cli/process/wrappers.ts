/** `timeout`, `su -c` and `runuser -c` move their program to another process group, although it is no daemon. */
import { constants } from 'node:os'
import { type ProcessInfo, reactsTo } from './processes.js'

const isTimeout = ({ name, pid, group }: ProcessInfo): boolean => name === 'timeout' && group === pid

const isChildOfSu = ({ parent }: ProcessInfo, members: readonly ProcessInfo[]): boolean =>
  members.some(({ pid, name }) => pid === parent && (name === 'su' || name === 'runuser'))

/** Adds to `groups` those that wrappers have split from them. */
export function addWrappedGroups(groups: Set<number>, sessions: Set<number>, members: readonly ProcessInfo[]): void {
  for (let before = -1; groups.size > before;) {
    before = groups.size
    const inside = members.filter(({ group }) => groups.has(group))
    for (const each of members) {
      if (!isChildOfSu(each, inside) && !(isTimeout(each) && sessions.has(each.session))) continue
      groups.add(each.group)
      sessions.add(each.session)
    }
  }
}

/**
 * Whether a wrapper that gets the signal passes it on to this process, which must not get it twice. `timeout` signals
 * its whole group, but only once. `su` signals only its child, which is usually a shell, and it blocks HUP.
 */
export function getsFromWrapper(member: ProcessInfo, signal: number, members: readonly ProcessInfo[]): boolean {
  const leader = members.find(({ pid }) => pid === member.group)
  if (leader && leader !== member && isTimeout(leader)) return reactsTo(leader, signal)
  return signal !== constants.signals.SIGHUP && isChildOfSu(member, members)
}
