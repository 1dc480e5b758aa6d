/** Waits for what work returns unfinished, and refuses a result whose code would run after the release, or never. */

import type { ChildProcess } from 'node:child_process'
import { PassThrough, Readable } from 'node:stream'
import { isGeneratorObject, isProxy } from 'node:util/types'
import { quoteInput } from '../util/redact.js'

/**
 * Whose work it is. A `lock` may return a synchronous generator, which is often a snapshot for the caller. Only a `job`
 * waits for a child process, because other work may hold a key just to start one.
 */
export type WorkKind = 'lock' | 'job' | 'leader'

/** The state of a search through nested arrays. */
interface Search {
  readonly enclosing: Set<unknown>
  /** The arrays of arrays that have nothing to wait for. A graph can have countless paths to each. */
  finished?: Set<unknown>
}

const MAX_OUTPUT_MIB = 16
/** Deeper arrays are data, and could overflow the stack. */
const MAX_DEPTH = 100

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
export function restOfWork<T>(key: string, kind: WorkKind, result: T, search?: Search): Promise<T> | undefined {
  // A proxy, such as an RPC client, may claim to have every member.
  if (typeof result !== 'object' || result === null || isProxy(result)) return undefined
  if (Array.isArray(result))
    return restOfArray(key, kind, result, search ?? { enclosing: new Set() }) as Promise<T> | undefined
  if (kind === 'job' && isChildProcess(result)) return exitOf(key, result).then(() => result)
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

/** Treats each item, and what it resolves with, as a result of the work. */
function restOfArray(key: string, kind: WorkKind, array: unknown[], search: Search): Promise<unknown> | undefined {
  const { enclosing } = search
  if (enclosing.has(array) || enclosing.size >= MAX_DEPTH || search.finished?.has(array)) return undefined
  enclosing.add(array)
  const rests: Promise<unknown>[] = []
  let items = array
  let path: unknown[] | undefined
  let isNested = false
  const replace = (index: number, item: unknown) => {
    if (items === array) items = [...array]
    items[index] = item
  }
  forEachItem(array, (item, index) => {
    try {
      if (!isThenable(item)) {
        isNested ||= Array.isArray(item)
        const rest = restOfWork(key, kind, item, search)
        if (rest) rests.push(rest.then((value) => value !== item && replace(index, value)))
        return
      }
      // A query builder runs each time that it is awaited. The caller of a lock may mean to run it later.
      const isLazy = isProxy(item) || item.constructor?.name !== 'Promise'
      if (isLazy && kind === 'lock') return
      const promise = Promise.resolve(item)
      if (isLazy) replace(index, promise)
      path ??= [...enclosing]
      rests.push(
        promise.then(async (value) => {
          const rest = await restOfWork(key, kind, value, { enclosing: new Set(path) })
          if (rest && rest !== value) replace(index, Promise.resolve(rest))
        }),
      )
    } catch (error) {
      rests.push(Promise.reject(error))
    }
  })
  enclosing.delete(array)
  if (rests.length > 0) return settleAll(rests).then(() => items)
  if (isNested) search.finished = (search.finished ?? new Set()).add(array)
  return undefined
}

/** `forEach()` would count through the gaps of an array whose indexes are IDs, which can take a minute. */
function forEachItem(array: readonly unknown[], visit: (item: unknown, index: number) => void): void {
  let next = 0
  for (; next in array; next++) visit(array[next], next)
  if (next >= array.length) return
  for (const index of Object.keys(array).map(Number)) if (index > next) visit(array[index], index)
}

const lazyError = (key: string, what: string, advice: string): TypeError =>
  new TypeError(
    `the work for ${quoteInput(key)} returned ${what}, so its code would not run under the lease. ${advice}. ` +
      'If it needs no lease, return it inside an object',
  )

/** Unlike `Promise.all()`, this rejects only when no item is still at work. */
async function settleAll(items: readonly unknown[]): Promise<void> {
  for (const outcome of await Promise.allSettled(items)) if (outcome.status === 'rejected') throw outcome.reason
}

/** The child would block once a pipe that nobody reads is full. Returns a stream with the output. */
function keepOutput(pipe: Readable): Readable {
  const kept = new PassThrough()
  const overflow = `the child process wrote more than ${MAX_OUTPUT_MIB} MiB of unread output. Read it in the job`
  kept.on('error', () => {})
  pipe.on('error', (error) => kept.destroy(error)).on('close', () => kept.end())
  pipe.on('data', (chunk) => {
    if (kept.writableLength > MAX_OUTPUT_MIB * 2 ** 20) kept.destroy(new Error(overflow))
    else if (!kept.destroyed) kept.write(chunk)
  })
  // Only a reader of this stream gets the error.
  return Readable.from(kept, { objectMode: false, encoding: pipe.readableEncoding ?? undefined })
}

async function exitOf(key: string, child: ChildProcess): Promise<void> {
  let cause: Error | undefined
  if (child.exitCode === null && child.signalCode === null) {
    if (child.stdout?.readableFlowing === null) child.stdout = keepOutput(child.stdout)
    if (child.stderr?.readableFlowing === null) child.stderr = keepOutput(child.stderr)
    Object.assign(child.stdio, { 1: child.stdout, 2: child.stderr })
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
  throw new Error(`the child process that the job ${quoteInput(key)} returned ${ending}`, cause && { cause })
}

/** Includes the lazy promises of ORMs, some of which are proxies. */
function isThenable(value: unknown): value is PromiseLike<unknown> {
  try {
    return typeof value === 'object' && typeof (value as PromiseLike<unknown> | null)?.then === 'function'
  } catch {
    // A strict proxy refuses unknown members.
    return false
  }
}

/** Recognizes a `ChildProcess` by its fields, because some runtimes lack `node:child_process`. Calls no getter. */
function isChildProcess(value: unknown): value is ChildProcess {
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
