/** The label of a reader that holds the key of a read-write lease only while it takes a slot. A stored format. */
export const PASSING_READER = 'holdfast-reader'
