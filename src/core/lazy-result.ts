/** Notices work that returns a generator, an Observable or a child process, whose code runs after the release. */
import { isGeneratorObject, isProxy } from 'node:util/types'
import type { Warn } from '../util/warnings.js'

export type LazyKind = 'generator' | 'observable' | 'process'

interface Holder {
  readonly key: string
  readonly warn: Warn
}

const EXPLANATIONS: Record<LazyKind, string> = {
  generator:
    'returned a generator. holdfast does not iterate it, so its code runs without the lease, or never. ' +
    'Pass an async function that consumes the generator with "for await".',
  observable:
    'returned an Observable. holdfast does not subscribe to it, so its code runs without the lease, or never. ' +
    'Return lastValueFrom(observable) instead.',
  process:
    'returned a child process that is still running. holdfast does not wait for it, so it runs without the lease, ' +
    'and the run counts as a success even if the process fails. Await its exit and check its exit code. ' +
    'For exec(), "await util.promisify(exec)(command)" does both.',
}

export const describeLazyResult = (key: string, kind: LazyKind): string =>
  `The work for ${JSON.stringify(key)} ${EXPLANATIONS[kind]}`

/** Warns once for each kind, because a program can have a key for each entity. Returns the kind. */
export function warnIfLazy(lease: Holder, result: unknown): LazyKind | undefined {
  const kind = typeof result === 'object' && result !== null ? lazyKindOf(result) : undefined
  if (kind) lease.warn('HOLDFAST_LAZY_RESULT', describeLazyResult(lease.key, kind), kind)
  return kind
}

/** Only for jobs, whose outcome is recorded. Other work may hold a lock just to start a process. */
export function warnIfRunningProcess(lease: Holder, result: unknown): void {
  if (isRunningProcess(result)) lease.warn('HOLDFAST_LAZY_RESULT', describeLazyResult(lease.key, 'process'), 'process')
}

/** Recognizes a `ChildProcess` by its fields, because some runtimes lack `node:child_process`. Calls no getter. */
function isRunningProcess(value: unknown): boolean {
  if (typeof value !== 'object' || value === null || isProxy(value)) return false
  const field = (name: string): unknown => Object.getOwnPropertyDescriptor(value, name)?.value
  return typeof field('spawnfile') === 'string' && field('exitCode') === null && field('signalCode') === null
}

/** Calls no getter. A proxy, such as an RPC client, may claim to have every member. */
function lazyKindOf(result: object): LazyKind | undefined {
  if (isGeneratorObject(result)) return 'generator'
  try {
    return !isProxy(result) && isObservable(result) ? 'observable' : undefined
  } catch {
    // Its prototype is a proxy.
    return undefined
  }
}

/** A Redis client has `subscribe` too. A Redux store also has the interoperability method, but no operators. */
function isObservable(value: object): boolean {
  if (!('subscribe' in value && ('pipe' in value || 'forEach' in value))) return false
  const { observable } = Symbol as { observable?: symbol }
  return 'lift' in value || '@@observable' in value || (observable !== undefined && observable in value)
}
