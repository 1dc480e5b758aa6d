/** Tells holdfast's abort listeners from the application's, so that a signal can abort without calling the latter. */
import { getEventListeners } from 'node:events'

type Listener = () => void

/** The symbol is global, because a guard that listens to a lease's signal can come from the other build. */
const IS_OWN = Symbol.for('holdfast.ownListener')

/** Marks a listener that must hear of every abort, because it ends a wait or a loop of holdfast. */
export const ownListener = (listener: Listener): Listener => Object.assign(listener, { [IS_OWN]: true })

/**
 * Removes every abort listener that {@link ownListener} has not marked. workerd does not list the listeners of a
 * signal, so they stay there.
 */
export function removeOtherListeners(signal: AbortSignal): void {
  // Bun does not list this one.
  signal.onabort = null
  for (const listener of getEventListeners(signal, 'abort') as Listener[]) {
    if (IS_OWN in listener) continue
    signal.removeEventListener('abort', listener)
    signal.removeEventListener('abort', listener, { capture: true })
  }
}
