/** How a store tells the core that a record holds something that holdfast did not write. */

/** The mark is a plain property, so that it reaches other threads and other copies of this package. */
export const markDamaged = <E extends Error>(error: E): E => Object.assign(error, { isDamagedRecord: true })

export const isDamagedRecord = (error: unknown): boolean => error instanceof Error && 'isDamagedRecord' in error

export interface StandInFilter {
  /**
   * A store that knows the names of its records lists this in place of a value that lacks `valuePrefix`, if the name
   * ends with `nameIncludes`. It replaces `*` with the rest of the name, percent-encoded.
   */
  readonly standIn?: string
}
