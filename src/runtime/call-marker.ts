import { ENGINE } from './engine.js'

let markers = 0

/**
 * Detects that code is called or awaited by a particular function call, and so must not wait for that call to end.
 *
 * It looks for a uniquely named frame in V8's async stack trace. `AsyncLocalStorage` would also match timers that the
 * call started but does not wait for. The trace ends at a callback or at a promise with several consumers, so the
 * caller needs a timeout as well.
 */
export class CallMarker {
  readonly name = `holdfastCall${++markers}`

  call<T>(operation: () => T | PromiseLike<T>): Promise<T> {
    // Bun's stack traces show only a name that is in the source text.
    if (ENGINE === 'bun')
      return new Function('work', `return (async function ${this.name}() { return await work() })()`)(operation)
    const marked = async () => await operation()
    return Object.defineProperty(marked, 'name', { value: this.name })()
  }

  get isOnStack(): boolean {
    return callerNames().includes(this.name)
  }
}

/** Returns the names of the functions in V8's async stack trace. */
export function callerNames(): string[] {
  const { prepareStackTrace, stackTraceLimit } = Error
  const toNames = (_: Error, frames: NodeJS.CallSite[]) => frames.map((frame) => frame.getFunctionName() ?? '')
  // Unlike an assignment, `Reflect.set` does not throw under --frozen-intrinsics. The trace is then the usual text.
  Reflect.set(Error, 'prepareStackTrace', toNames)
  Reflect.set(Error, 'stackTraceLimit', Number.POSITIVE_INFINITY)
  try {
    const stack: unknown = new Error().stack
    return Array.isArray(stack) ? stack : (String(stack).match(/\w+(?= \()/g) ?? [])
  } finally {
    Reflect.set(Error, 'prepareStackTrace', prepareStackTrace)
    Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
  }
}

/** A promise that is returned, or is in a returned array, is awaited only a few microtasks after its creation. */
export async function untilAwaited(): Promise<void> {
  for (let microtasks = 0; microtasks < 10; microtasks++) await undefined
}
