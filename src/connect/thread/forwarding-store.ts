import type { CallOptions, Store, Watch } from '../../store.js'
import { cancellationOf, cancelledError } from '../../util/cancellation.js'
import { MEMBERS } from '../../util/store-members.js'
import type { GrantPolicy, StoreCall } from './protocol.js'
import type { Thread } from './thread.js'

/** The call options that a message cannot carry. */
const LOCAL_OPTIONS = ['signal', 'cancellation', 'reportProgress']

/** By the claim or adoption that is about to be sent. */
export const grantPolicies = new WeakMap<object, GrantPolicy>()

/** Returns a method that forwards to the store on the thread that `running` returns. */
export function forwardingMethod(method: keyof Store, running: () => Thread): unknown {
  if (MEMBERS[method] === 'call') return async (...args: unknown[]) => call(running(), method, args)
  if (MEMBERS[method] === 'iterate') return (...args: unknown[]) => iterate(running, method, args)
  return async (ref: unknown, onHint: () => void, options: CallOptions) => watch(running(), ref, onHint, options)
}

/** A request whose last argument is its call options. The worker is told when their signal aborts. */
function start(thread: Thread, type: 'call' | 'iterate' | 'watch', method: keyof Store, args: readonly unknown[]) {
  const given = args.at(-1) as CallOptions
  const signal = cancellationOf(given)
  if (signal.aborted) throw cancelledError(signal)
  // Reading `signal` would create one.
  const names = Object.keys(given).filter((name) => !LOCAL_OPTIONS.includes(name))
  const options = Object.fromEntries(names.map((name) => [name, Reflect.get(given, name)]))
  const storeCall: StoreCall = {
    method,
    args: args.slice(0, -1),
    options,
    grantPolicy: grantPolicies.get(args[0] as object),
  }
  const id = thread.nextId()
  const cancel = () => thread.post({ type: 'cancel', id })
  const reply = thread.ask({ type, ...storeCall }, id)
  signal.addEventListener('abort', cancel)
  return { id, reply, cancel, stopListening: () => signal.removeEventListener('abort', cancel) }
}

function call(thread: Thread, method: keyof Store, args: readonly unknown[]): Promise<unknown> {
  const { id, reply, stopListening } = start(thread, 'call', method, args)
  thread.hintListeners.set(id, () => (args.at(-1) as CallOptions).reportProgress?.())
  return reply.finally(() => {
    thread.hintListeners.delete(id)
    stopListening()
  })
}

async function* iterate(running: () => Thread, method: keyof Store, args: readonly unknown[]): AsyncGenerator<unknown> {
  const thread = running()
  const { id, reply, cancel, stopListening } = start(thread, 'iterate', method, args)
  thread.hintListeners.set(id, () => (args.at(-1) as CallOptions).reportProgress?.())
  try {
    await reply
    for (;;) {
      const { done, value } = (await thread.ask({ type: 'next', iterator: id })) as IteratorResult<unknown>
      if (done) return
      yield value
    }
  } finally {
    thread.hintListeners.delete(id)
    stopListening()
    cancel()
  }
}

async function watch(thread: Thread, ref: unknown, onHint: () => void, options: CallOptions): Promise<Watch> {
  const { id, reply, cancel, stopListening } = start(thread, 'watch', 'watch', [ref, options])
  thread.hintListeners.set(id, onHint)
  const close = () => {
    if (thread.hintListeners.delete(id)) cancel()
  }
  try {
    return { sinceAsked: (await reply) === true, close }
  } catch (error) {
    close()
    throw error
  } finally {
    stopListening()
  }
}
