/** Waits for what work returns unfinished, and refuses a result whose code would run after the release, or never. */
import type { ChildProcess } from 'node:child_process'
import { isGeneratorObject, isPromise, isProxy } from 'node:util/types'

/**
 * Whose work it is. A `lock` may return a synchronous generator, which is often a snapshot for the caller. Only a `job`
 * waits for a child process, because other work may hold a key just to start one.
 */
export type WorkKind = 'lock' | 'job' | 'leader'

const GENERATOR_ADVICE = 'Pass an async function that consumes the generator with "for await"'

/** Refuses a generator function before its call takes a key or uses up a slot. */
export function refuseGeneratorFunction(work: unknown): void {
  const tag = (work as { [Symbol.toStringTag]?: unknown })[Symbol.toStringTag]
  if (tag === 'GeneratorFunction' || tag === 'AsyncGeneratorFunction')
    throw new TypeError(`work is a generator function, whose code would not run under the lease. ${GENERATOR_ADVICE}`)
}

/** Resolves with the work's result, once everything in it has finished. */
export async function finishWork<T>(key: string, kind: WorkKind, returned: T | PromiseLike<T>): Promise<T> {
  const result = await returned
  return await (restOfWork(key, kind, result) ?? result)
}

/** Like `finishWork`, but creates no promise for an ordinary result, and throws synchronously. */
export function restOfWork<T>(key: string, kind: WorkKind, result: T): Promise<T> | undefined {
  // A proxy, such as an RPC client, may claim to have every member.
  if (typeof result !== 'object' || result === null || isProxy(result)) return undefined
  const isChild = (value: unknown): value is ChildProcess => kind === 'job' && isChildProcess(value)
  if (Array.isArray(result)) {
    if (!result.some((item) => isThenable(item) || isChild(item))) return undefined
    // A query builder runs its query each time that it is awaited, so the caller gets a promise in its place.
    const isForeign = (item: unknown) => isThenable(item) && !isPromise(item)
    const items = result.some(isForeign)
      ? result.map((each) => (isForeign(each) ? Promise.resolve(each) : each))
      : result
    return settleAll(items.map((item) => (isChild(item) ? exitOf(key, item) : item))).then(() => items as T)
  }
  if (isChild(result)) return exitOf(key, result).then(() => result)
  if (isGeneratorObject(result) && (kind !== 'lock' || Symbol.asyncIterator in result))
    throw lazyError(key, 'a generator, which holdfast does not iterate', GENERATOR_ADVICE)
  if (isObservable(result))
    throw lazyError(
      key,
      'an Observable, to which holdfast does not subscribe',
      'Return lastValueFrom(observable) instead',
    )
  return undefined
}

const lazyError = (key: string, what: string, advice: string): TypeError =>
  new TypeError(
    `the work for ${JSON.stringify(key)} returned ${what}, so its code would not run under the lease. ${advice}. ` +
      'If it needs no lease, return it inside an object',
  )

/** Unlike `Promise.all()`, this rejects only when no item is still at work. */
async function settleAll(items: readonly unknown[]): Promise<void> {
  for (const outcome of await Promise.allSettled(items)) if (outcome.status === 'rejected') throw outcome.reason
}

async function exitOf(key: string, child: ChildProcess): Promise<void> {
  let cause: Error | undefined
  if (child.exitCode === null && child.signalCode === null) {
    // The child would block once a pipe that nobody reads is full.
    for (const pipe of [child.stdout, child.stderr]) if (pipe?.readableFlowing === null) pipe.resume()
    await new Promise<void>((resolve) => {
      child.once('exit', () => resolve())
      child.on('error', (error) => {
        cause = error
        // A child that could not start has no exit, whereas one that was aborted is still running.
        if (child.pid === undefined) resolve()
      })
    })
  }
  if (child.exitCode === 0) return
  const ending =
    child.pid === undefined
      ? 'could not start'
      : child.signalCode
        ? `was ended by ${child.signalCode}`
        : `exited with code ${child.exitCode}`
  throw new Error(`the child process that the job ${JSON.stringify(key)} returned ${ending}`, cause && { cause })
}

/** Includes the lazy promises of ORMs, some of which are proxies. */
function isThenable(value: unknown): boolean {
  try {
    return typeof value === 'object' && typeof (value as PromiseLike<unknown> | null)?.then === 'function'
  } catch {
    // A strict proxy refuses unknown members.
    return false
  }
}

/** Recognizes a `ChildProcess` by its fields, because some runtimes lack `node:child_process`. Calls no getter. */
function isChildProcess(value: unknown): boolean {
  if (typeof value !== 'object' || value === null || isProxy(value)) return false
  return Object.hasOwn(value, 'spawnfile') && Object.hasOwn(value, 'exitCode') && 'once' in value
}

/** A Redis client has `subscribe` too. A Redux store also has the interoperability method, but no operators. */
function isObservable(value: object): boolean {
  try {
    if (!('subscribe' in value && ('pipe' in value || 'forEach' in value))) return false
    const { observable } = Symbol as { observable?: symbol }
    return 'lift' in value || '@@observable' in value || (observable !== undefined && observable in value)
  } catch {
    // Its prototype is a proxy.
    return false
  }
}
