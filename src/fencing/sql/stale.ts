import { StaleFenceError } from '../../errors.js'

/** How the triggers of `holdfast fence sql` begin what they say. */
export const STALE = 'holdfast: stale fence'

/** Whether a write was refused for its fence: by a guard, or by a trigger, whose error comes as your client makes it. */
export function isStaleFence(error: unknown): boolean {
  for (let each = error, depth = 0; isError(each) && depth < 5; each = each.cause, depth++) {
    if (each instanceof StaleFenceError || each.message.includes(STALE)) return true
  }
  return false
}

/** Also true for errors from another realm, such as those of a native SQLite driver under Jest. */
const isError = (value: unknown): value is Error => typeof (value as Error | null | undefined)?.message === 'string'
