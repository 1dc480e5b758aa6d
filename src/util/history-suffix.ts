/** Ends the key of a job's history, and is the label of the leases on that key. */
export const HISTORY_SUFFIX = '#holdfast-history'
