import { inRootContext } from '../runtime/async-context.js'
import type { Clock } from '../runtime/environment.js'
import type { ClaimRef, HeldRef, ReleaseOutcome, Store, Watch } from '../store.js'
import { backoff } from '../util/backoff.js'
import { CallContext } from '../util/cancellation.js'
import { ask, call, effectOf, invalidResponseError, type Timed } from './attempt.js'

export interface UnconfirmedRelease {
  readonly kind: 'unknown'
  /** The error of the last attempt. */
  readonly error: unknown
  /** The store may have executed one of the attempts. */
  readonly mayHaveLanded: boolean
}

/**
 * Releases, asking again until `untilMs` on our clock while the store gives no verdict.
 * `absent` after an earlier try that may have landed is `released`: that try is the likeliest reason.
 */
export function releaseWithRetry(
  store: Store,
  clock: Clock,
  ref: ClaimRef,
  untilMs: number,
  limits: { readonly callTimeoutMs: number },
  keepMs: () => number = NOTHING,
): Promise<ReleaseOutcome | UnconfirmedRelease> {
  return new Promise((resolve) => {
    let mayHaveLanded = false
    let tries = 0
    const release = () => {
      const timeoutMs = Math.min(limits.callTimeoutMs, Math.max(untilMs - clock.now(), 1))
      ask(clock, timeoutMs, (call) => store.release(ref, call), new CallContext(keepMs()), answered)
    }
    const answered = (answer: Timed<ReleaseOutcome>) => {
      if ('value' in answer && isAnswer(answer.value)) return resolve(mayHaveLanded ? RELEASED : answer.value)
      mayHaveLanded ||= 'value' in answer || effectOf(answer.error) !== 'none'
      const pauseMs = backoff(tries++, 1, { baseMs: 20, capMs: limits.callTimeoutMs / 4 })
      if (clock.now() + pauseMs >= untilMs) {
        const error = 'error' in answer ? answer.error : invalidResponseError('release', answer.value)
        return resolve({ kind: 'unknown', error, mayHaveLanded })
      }
      clock.timer(pauseMs, release, { keepAlive: true })
    }
    release()
  })
}

/** A store that answers nonsense must not take the place of the caller's own error. */
const isAnswer = (outcome: ReleaseOutcome | undefined): outcome is ReleaseOutcome =>
  outcome?.kind === 'released' || outcome?.kind === 'absent'

const NOTHING = () => 0
const RELEASED: ReleaseOutcome = { kind: 'released' }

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
  readonly #scope = new CallContext()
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
