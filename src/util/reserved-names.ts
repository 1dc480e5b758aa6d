/** Names that the jobs and the patterns write, and that the SQL stores must recognize. Each is a stored format. */

/** Ends the key of a job's history, and is the label of the leases on that key. */
export const HISTORY_SUFFIX = '#holdfast-history'

/** Matches the keys of the records that jobs keep. The application never receives their tokens. */
export const JOB_RECORD_KEY = /#holdfast-(?:history|archive|control|alerts|inbox|replica-\d+)$/

/** The label of a reader that holds the key of a read-write lease only while it takes its place. */
export const PASSING_READER = 'holdfast-reader'
