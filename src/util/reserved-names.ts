/** Names that the jobs and the patterns write, and that the SQL stores must recognize. Each is a stored format. */

/** Ends the key of a job's history, and is the label of the leases on that key. */
export const HISTORY_SUFFIX = '#holdfast-history'

/** The label of a reader that holds the key of a read-write lease only while it takes its place. */
export const PASSING_READER = 'holdfast-reader'
