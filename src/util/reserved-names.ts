/** Names that the jobs and the patterns write, and that the SQL stores must recognize. Each is a stored format. */

/** Ends the key of a job's history, and is the label of the leases on that key. */
export const HISTORY_SUFFIX = '#holdfast-history'
/** Ends the key of the runs that have left a job's history. */
export const ARCHIVE_SUFFIX = '#holdfast-archive'
/** Ends the key of a job's pauses, triggers and stops. */
export const CONTROL_SUFFIX = '#holdfast-control'
/** Ends the key of the failures that a job has reported. */
export const ALERTS_SUFFIX = '#holdfast-alerts'
/** Follows a job's key in the keys of the slot names that have left its slot record. A number follows. */
export const NAMES_INFIX = '#holdfast-names-'
/** The key of the record that announces the pauses, triggers and stops of a whole namespace. */
export const INBOX_KEY = '#holdfast-inbox'
/** Begins the key of a replica's record. A number follows. */
export const REPLICA_PREFIX = '#holdfast-replica-'
/** Ends the key of a distribution's roster. With a hyphen and a number, it ends the key of a replica's seat. */
export const ROSTER_SUFFIX = '#holdfast-roster'

/** Matches the keys that end in one of `endings`, which are regular expressions. */
export const endingIn = (...endings: string[]): RegExp => new RegExp(`(?:${endings.join('|')})$`)

/** Matches the keys of the records that jobs and distributions keep. The application never receives their tokens. */
export const JOB_RECORD_KEY = /* @__PURE__ */ endingIn(
  HISTORY_SUFFIX,
  ARCHIVE_SUFFIX,
  CONTROL_SUFFIX,
  ALERTS_SUFFIX,
  `${NAMES_INFIX}\\d+`,
  INBOX_KEY,
  `${REPLICA_PREFIX}\\d+`,
  ROSTER_SUFFIX,
)

/** The label of a reader that holds the key of a read-write lease only while it takes its place. */
export const PASSING_READER = 'holdfast-reader'
