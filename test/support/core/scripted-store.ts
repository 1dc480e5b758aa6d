/** A store in virtual time that records every call, and answers only when the test tells it to. */
import type { Store } from '../../../src/store.js'
import { virtualEnvironment } from '../../../src/verification/simulation/virtual-environment.js'

const METHODS = ['acquire', 'renew', 'release', 'inspect', 'close', 'readRecord', 'writeRecord', 'adopt', 'detach']
const TRAITS = { lockDelay: true, detachable: true, fenceFloor: true, ttlMinMs: 1, ttlMaxMs: 60_000 }

export const KEY = { namespace: 'default', name: 'k' }
export const RENEWED = { kind: 'renewed', fence: 7n, ttlMs: 1000 } as const
export const RELEASED = { kind: 'released' } as const
export const ABSENT = { kind: 'absent' } as const

/** `members` replace those of the store. `calls.renew[0]` is the first renewal, and so on for each method. */
export function scriptedStore(members = {}) {
  const env = virtualEnvironment(1)
  const { clock } = env
  const calls = Object.fromEntries(METHODS.map((method) => [method, []]))
  const settle = (finish) => (value) => {
    finish(value)
    return env.advance(0)
  }
  const record =
    (method) =>
    (...args) =>
      new Promise((resolve, reject) => {
        const [ref, options] = [args[0], args.at(-1)]
        calls[method].push({ at: clock.now(), args, ref, options, reply: settle(resolve), fail: settle(reject) })
      })
  const methods = Object.fromEntries(METHODS.map((method) => [method, record(method)]))
  return {
    env,
    clock,
    calls,
    store: { name: 'scripted', traits: TRAITS, ...methods, ...members } as Store,
    /** Runs everything that is due up to and including `time`. */
    advanceTo: (time: number) => env.advance(time - clock.now()),
    /** Returns the times at which the method was called. */
    sent: (method: string) => calls[method].map(({ at }) => at),
  }
}

/** Returns an object that gets `value` or `error` when the promise settles, and is empty until then. */
export function outcomeOf(promise: Promise<unknown>): { value?: unknown; error?: unknown } {
  const outcome = {}
  promise.then(
    (value) => Object.assign(outcome, { value }),
    (error) => Object.assign(outcome, { error }),
  )
  return outcome
}
