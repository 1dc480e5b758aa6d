/** Tells holdfast's abort listeners from the application's, so that a signal can abort without calling the latter. */
import { getEventListeners } from 'node:events'

type Listener = () => void

/** The symbol is global, because a guard that listens to a lease's signal can come from the other build. */
const IS_OWN = Symbol.for('holdfast.ownListener')

/** Marks a listener that must hear of every abort, because it ends a wait or a loop of holdfast. */
export const ownListener = (listener: Listener): Listener => Object.assign(listener, { [IS_OWN]: true })

/**
 * Removes every abort listener that {@link ownListener} has not marked. Returns a function that puts them back, or
 * nothing if there were none. workerd does not list the listeners of a signal, so they stay there.
 */
export function removeOtherListeners(signal: AbortSignal): (() => void) | undefined {
  const listeners = listenersOf(signal)
  // On Bun, only an assignment removes this one.
  const { onabort } = signal
  const others = listeners.filter((listener) => !(IS_OWN in listener) && listener !== onabort)
  if (others.length === 0 && !onabort) return undefined
  if (onabort) signal.onabort = null
  // Node.js miscounts the listeners once `onabort` has been cleared, and drops all of them when its count reaches 0.
  // holdfast's own are therefore removed too, and then added again.
  for (const listener of listeners) {
    signal.removeEventListener('abort', listener)
    signal.removeEventListener('abort', listener, { capture: true })
  }
  for (const listener of listeners) if (IS_OWN in listener) signal.addEventListener('abort', listener)
  return () => {
    for (const listener of others) signal.addEventListener('abort', listener)
    if (onabort) signal.onabort = onabort
  }
}

function listenersOf(signal: AbortSignal): Listener[] {
  try {
    return getEventListeners(signal, 'abort') as Listener[]
  } catch {
    // Test environments such as jsdom replace `AbortController`, and Node.js cannot list the listeners of theirs.
    return []
  }
}
