let markers = 0

/**
 * Detects that code is called or awaited by a particular function call, and so must not wait for that call to end.
 *
 * It looks for a uniquely named frame in V8's async stack trace. `AsyncLocalStorage` would slow every promise in the
 * process, and would also match timers that the call started but does not wait for. The trace ends at a callback or at
 * a promise with several consumers, so the caller needs a timeout as well.
 */
export class CallMarker {
  readonly #name = `holdfastCall${++markers}`

  call(operation: () => unknown): Promise<void> {
    const marked = async () => void (await operation())
    return Object.defineProperty(marked, 'name', { value: this.#name })()
  }

  get isOnStack(): boolean {
    const { prepareStackTrace, stackTraceLimit } = Error
    const findFrame = (_: Error, frames: NodeJS.CallSite[]) =>
      frames.some((frame) => frame.getFunctionName() === this.#name)
    // Unlike an assignment, `Reflect.set` does not throw under --frozen-intrinsics.
    Reflect.set(Error, 'prepareStackTrace', findFrame)
    Reflect.set(Error, 'stackTraceLimit', Number.POSITIVE_INFINITY)
    try {
      return (new Error().stack as unknown) === true
    } finally {
      Reflect.set(Error, 'prepareStackTrace', prepareStackTrace)
      Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
    }
  }
}
