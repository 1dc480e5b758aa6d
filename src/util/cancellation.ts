import { StoreError } from '../errors.js'
import { inRootContext } from '../runtime/async-context.js'
import type { CallOptions, Cancellation, ReleaseOptions } from '../store.js'

/**
 * An AbortController that costs nothing until somebody wants a real signal: Node takes several µs to make one and
 * several times that to abort it, more than all the rest of an acquisition.
 */
export class LazyAbortController implements Cancellation {
  #aborted = false
  #reason: unknown
  #listeners: (() => void)[] | undefined
  #controller: AbortController | undefined

  get aborted(): boolean {
    return this.#aborted
  }

  /** As with a real one, an AbortError where no reason was given. */
  get reason(): unknown {
    if (this.#aborted) this.#reason ??= new DOMException('This operation was aborted', 'AbortError')
    return this.#reason
  }

  /** The real one, made now if nobody has asked before. */
  realSignal(): AbortSignal {
    if (!this.#controller) {
      this.#controller = new AbortController()
      if (this.#aborted) this.#controller.abort(this.reason)
    }
    return this.#controller.signal
  }

  addEventListener(_type: 'abort', listener: () => void): void {
    this.#listeners ??= []
    this.#listeners.push(listener)
  }

  removeEventListener(_type: 'abort', listener: () => void): void {
    const at = this.#listeners?.indexOf(listener) ?? -1
    if (at >= 0) this.#listeners?.splice(at, 1)
  }

  abort(reason?: unknown): void {
    if (this.#aborted) return
    this.#aborted = true
    this.#reason = reason
    for (const listener of [...(this.#listeners ?? [])]) if (this.#listeners?.includes(listener)) listener()
    this.#listeners = undefined
    this.#controller?.abort(this.reason)
  }
}

/** What a store is called with; whoever called it may abort it. */
export class CallContext extends LazyAbortController implements ReleaseOptions {
  readonly keepMs: number
  declare readonly signal: AbortSignal

  /** `keepMs` is for releases. */
  constructor(keepMs = 0) {
    super()
    this.keepMs = keepMs
    // A property of its own, not of the class: a store may be called with a copy, `{ ...call, keepMs: 0 }`.
    Object.defineProperty(this, 'signal', OWN_SIGNAL)
  }

  /** The listeners belong to the store, which may react by opening a connection. */
  override abort(reason?: unknown): void {
    inRootContext(() => super.abort(reason))
  }

  get cancellation(): Cancellation {
    return this
  }
}

/** One for all: a getter made anew for each object would cost as much as what it saves. */
const OWN_SIGNAL = {
  enumerable: true,
  get(this: CallContext) {
    return this.realSignal()
  },
}

/** For stores: what a call comes to that nobody waits for any more. */

/** For what nobody cancels. */
export const NEVER_CANCELLED: Cancellation = {
  aborted: false,
  reason: undefined,
  addEventListener() {},
  removeEventListener() {},
}

/** Without making a real signal where nobody asks for one. */
export const cancellationOf = (call: CallOptions): Cancellation => call.cancellation ?? call.signal

export const cancelledError = (signal: Cancellation): StoreError =>
  new StoreError('cancelled before it was asked', 'none', { cause: signal.reason })

export const cancelledInFlightError = ({ reason }: Cancellation): StoreError =>
  new StoreError('cancelled on its way', 'unknown', { cause: reason })

/** Rejects when `signal` aborts first, by default with `none`; the work goes on. */
export function unlessAborted<T>(work: Promise<T>, signal: Cancellation, error = cancelledError): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = () => reject(error(signal))
    if (signal.aborted) abort()
    signal.addEventListener('abort', abort)
    work.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort))
  })
}

/** What was sent is of unknown fate when nobody waits for it any more. */
export const awaitResponse = <T>(work: Promise<T>, signal: Cancellation): Promise<T> =>
  unlessAborted(work, signal, cancelledInFlightError)

/** Who waits on a signal, for each signal that somebody waits on. */
const waiting = new WeakMap<AbortSignal, { readonly callbacks: Set<() => void>; readonly listener: () => void }>()

/**
 * Calls back when the signal aborts, until the returned function is called. One listener for each signal, however many
 * wait on it: a signal for a whole service may cancel thousands of waits, and Node warns beyond ten listeners.
 */
export function onAbort(signal: AbortSignal, callback: () => void): () => void {
  let entry = waiting.get(signal)
  if (!entry) {
    const callbacks = new Set<() => void>()
    const listener = () => {
      for (const each of [...callbacks]) each()
    }
    entry = { callbacks, listener }
    waiting.set(signal, entry)
    signal.addEventListener('abort', listener)
  }
  const { callbacks, listener } = entry
  callbacks.add(callback)
  return () => {
    callbacks.delete(callback)
    if (callbacks.size > 0 || waiting.get(signal)?.callbacks !== callbacks) return
    waiting.delete(signal)
    signal.removeEventListener('abort', listener)
  }
}
