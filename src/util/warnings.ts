import type { LeaseWarning, Store, WarningListener } from '../store.js'

/** Reports a warning unless one with the same `code` and `cause` was reported without `mayRepeat`. */
export type Warn = (code: string, message: string, cause?: string, mayRepeat?: boolean) => void

/** A store's side of {@link Store.onWarning}: reports each cause once, and replays it to later listeners. */
export class StoreWarnings {
  readonly #reported = new Map<string, LeaseWarning>()
  readonly #listeners = new Set<WarningListener>()

  readonly warn: Warn = (code, message, cause = '') => {
    const id = `${code} ${cause}`
    if (this.#reported.has(id)) return
    const warning: LeaseWarning = { name: 'HoldfastWarning', code, message }
    this.#reported.set(id, warning)
    for (const listener of [...this.#listeners]) notify(listener, warning)
  }

  readonly subscribe = (listener: WarningListener): (() => void) => {
    // A wrapper keeps two subscriptions of the same function independent.
    const subscription: WarningListener = (warning) => listener(warning)
    this.#listeners.add(subscription)
    for (const warning of [...this.#reported.values()]) notify(listener, warning)
    return () => void this.#listeners.delete(subscription)
  }
}

const reportedCauses = new WeakMap<Store, WeakMap<WarningListener, Set<string>>>()

/** The end of a PostgreSQL store's permission error. Its SQL can have 800 characters, too many for a line of a log. */
const MISSING_GRANTS = /(?:"holdfast schema" prints [^.]*\. )?Ask an administrator to run: .*grant usage on schema .*;/
const APPLY_SCHEMA = 'Ask an administrator to run the SQL that "holdfast schema --store URL" prints.'
/** Missing grants cause all of these at once, for every job. `HOLDFAST_STORE_FAILING` still repeats. */
const EFFECTS_ON_JOBS = ['HOLDFAST_HISTORY', 'HOLDFAST_PAUSE_UNKNOWN', 'HOLDFAST_SCHEDULE_RETRY']

/** Creates the `warn` function of a `Leases`. Instances that share a store and a listener report each cause once. */
export function createWarn(store: Store, listener: WarningListener = emitProcessWarning): Warn {
  const byListener = reportedCauses.get(store) ?? new WeakMap<WarningListener, Set<string>>()
  const causes = byListener.get(listener) ?? new Set<string>()
  reportedCauses.set(store, byListener.set(listener, causes))
  return (code, message, cause = '', mayRepeat = false) => {
    const id = EFFECTS_ON_JOBS.includes(code) && MISSING_GRANTS.test(message) ? 'missing grants' : `${code} ${cause}`
    if (causes.has(id)) return
    if (!mayRepeat) causes.add(id)
    notify(listener, { name: 'HoldfastWarning', code, message: message.replace(MISSING_GRANTS, APPLY_SCHEMA) })
  }
}

function emitProcessWarning({ name, code, message }: LeaseWarning): void {
  process.emitWarning(message, { type: name, code })
}

/** A failing listener must not change the outcome of a lease operation; the process gets the warning instead. */
function notify(listener: WarningListener, warning: LeaseWarning): void {
  try {
    Promise.resolve(listener(warning)).catch(() => emitProcessWarning(warning))
  } catch {
    emitProcessWarning(warning)
  }
}
