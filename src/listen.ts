import { inRootContext } from './async-context.js'
import { call } from './attempt.js'
import { CallScope } from './scope.js'
import type { ClaimRef, HeldRef, Store, Watch } from './store.js'

/**
 * Listens for hints without waiting for the store to be armed. Hints are speed, never correctness: where a store has
 * none, or fails to arm (`onSettled` is told `null`), polling goes on alone. Undefined where the store cannot notify.
 */
export function listen(
  store: Store,
  ref: ClaimRef | HeldRef,
  onHint: () => void,
  onSettled?: (watch: Watch | null) => void,
): Watch | undefined {
  if (!store.watch) return undefined
  const listening = new Listening()
  listening.begin(store, ref, onHint, onSettled)
  return listening
}

class Listening implements Watch {
  readonly #scope = new CallScope()
  #inner: Watch | undefined

  begin(
    store: Store,
    ref: ClaimRef | HeldRef,
    onHint: () => void,
    onSettled: ((watch: Watch | null) => void) | undefined,
  ): void {
    const scope = this.#scope
    const hint = () => scope.aborted || onHint()
    call(() => store.watch?.(ref, hint, scope) ?? Promise.reject()).then(
      (watch) => {
        if (scope.aborted) return closed(watch)
        this.#inner = watch
        onSettled?.(watch)
      },
      () => scope.aborted || onSettled?.(null),
    )
  }

  close(): void {
    this.#scope.abort()
    closed(this.#inner)
  }
}

/** Whoever stops listening is in the midst of something that matters more. */
function closed(watch: Watch | undefined): void {
  try {
    if (watch) inRootContext(() => watch.close())
  } catch {
    // A watch that cannot be closed is of no use, and does no harm: its hints are ignored.
  }
}
