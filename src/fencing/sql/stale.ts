import { StaleFenceError } from '../../errors.js'

/** The prefix of the triggers' error message. Installed triggers contain it, so it must not change. */
export const STALE_PREFIX = 'holdfast: stale fence'

/**
 * Returns whether a guard or a trigger rejected a write because its token was stale. Also examines the error's causes.
 *
 * @example
 * ```ts
 * import { isStaleFence } from 'holdfast/fencing'
 *
 * declare function saveInvoice(): Promise<void>
 * await saveInvoice().catch((error) => {
 *   if (!isStaleFence(error)) throw error
 *   console.warn('a newer holder has taken over')
 * })
 * ```
 */
export function isStaleFence(error: unknown): boolean {
  for (let current = error, depth = 0; isError(current) && depth < 5; current = current.cause, depth++) {
    if (current instanceof StaleFenceError || current.message.includes(STALE_PREFIX)) return true
  }
  return false
}

/** Also true for errors from another realm, such as those of a native SQLite driver under Jest. */
const isError = (value: unknown): value is Error => typeof (value as Error | null | undefined)?.message === 'string'
