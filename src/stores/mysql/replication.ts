/** What replication means for leases. Named locks are not replicated, and a renewal of one writes nothing. */
import type { CommitWatch } from '../sql-session/stuck-commits.js'
import type { Facts } from './classify.js'

/** MySQL 8.0.26 renamed the variables of semi-synchronous replication. */
const bothSpellings = (suffix: string): string[] =>
  ['master', 'source'].map((role) => `rpl_semi_sync_${role}_${suffix}`)
const semiSync = (facts: Facts, suffix: string): string | undefined =>
  bothSpellings(suffix)
    .map((name) => facts.get(name))
    .find((value) => value !== undefined)

export const REPLICATION_STATUS = bothSpellings('wait_sessions')

/** Whether a commit is waiting for a replica, according to the server's status variables. */
export const hasWaitingCommits = (status: Facts): boolean => Number(semiSync(status, 'wait_sessions')) > 0

/**
 * Matches a write to holdfast's tables that is committing. Only the first of a group of commits shows that it waits for
 * the replica. The server lists other users' connections only with the PROCESS privilege.
 */
export const IS_COMMITTING = "info REGEXP 'holdfast_lease_(fences|records)' AND state REGEXP 'semi-sync|[Cc]ommit$'"

export const REPLICA_WATCH: CommitWatch = {
  // The time is a difference of whole seconds, so it can be up to a second too high.
  longestWait: {
    text: `SELECT (MAX(time) - 1) * 1000 AS a FROM information_schema.processlist WHERE ${IS_COMMITTING}`,
  },
  explanation:
    'commits are waiting for a semi-synchronous replica that does not answer, so no fencing token can be issued; ' +
    'restore the replica, or turn semi-synchronous replication off',
}
