import type { LeaseWarning, Store, WarningListener } from '../store.js'
import { displayText } from './display-text.js'
import type { ShortForm } from './short-form.js'

/**
 * Reports a warning unless one with the same `code` and `cause` was reported without `mayRepeat`. Warnings that give an
 * error's short form as their cause count as the same, whatever their codes.
 */
export type Warn = (code: string, message: string, cause?: string | ShortForm, mayRepeat?: boolean) => void

const idOf = (code: string, cause: string | ShortForm): string =>
  typeof cause === 'string' ? `${code} ${cause}` : cause.cause

/** Only the warning of a schedule has several lines, because it quotes stacks. */
function createWarning(code: string, text: string): LeaseWarning {
  const lines = code === 'HOLDFAST_SCHEDULE_ERROR' ? text.split('\n') : [text]
  return { name: 'HoldfastWarning', code, message: lines.map(displayText).join('\n') }
}

/** A store's side of {@link Store.onWarning}: reports each cause once, and replays it to later listeners. */
export class StoreWarnings {
  readonly #reported = new Map<string, LeaseWarning>()
  readonly #listeners = new Set<WarningListener>()

  readonly warn: Warn = (code, message, cause = '') => {
    const id = idOf(code, cause)
    if (this.#reported.has(id)) return
    const warning = createWarning(code, message)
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

/** Creates the `warn` function of a `Leases`. Instances that share a store and a listener report each cause once. */
export function createWarn(store: Store, listener: WarningListener = emitProcessWarning): Warn {
  const byListener = reportedCauses.get(store) ?? new WeakMap<WarningListener, Set<string>>()
  const causes = byListener.get(listener) ?? new Set<string>()
  reportedCauses.set(store, byListener.set(listener, causes))
  return (code, message, cause = '', mayRepeat = false) => {
    const id = idOf(code, cause)
    if (causes.has(id)) return
    if (!mayRepeat) causes.add(id)
    notify(listener, createWarning(code, message))
  }
}

export function emitProcessWarning({ name, code, message }: LeaseWarning): void {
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
