import { FenceScopeError, StaleFenceError } from '../errors.js'
import * as check from '../util/validate.js'

/** A lease, or its facts received from elsewhere: see {@link fencedFrom}. */
export interface Fenced {
  readonly key: string
  readonly fence: bigint
  /** Which store the fence comes from (`fenceScope` of the leases): those of different stores do not compare. Default `''`. */
  readonly scope?: string
}

/** What all guards can be told. */
export interface GuardOptions {
  /** What is protected. Default: the lease's key. */
  readonly resource?: string
  /** Higher fences are refused with a RangeError: one that is absurd would lock everybody else out for ever. Default: 2^53 - 1. */
  readonly ceiling?: bigint
}

/** What a resource has seen. */
export interface Mark {
  readonly fence: bigint
  readonly scope: string
}

/** A fence that was checked, with what it is for. */
export interface Presented extends Mark {
  readonly resource: string
}

/** Signed 64 bits: what every database has a column for. */
export const MAX_FENCE = 2n ** 63n - 1n
/**
 * What is higher is no fence of this package's stores, but nonsense: they count on from a clock in microseconds, which gets there in 2255. It is no
 * moment near the present, since a store whose clock was ahead once, or that was promoted often, has good reasons to be ahead for ever.
 */
export const CEILING = 2n ** 53n - 1n
const MAX_RESOURCE_BYTES = 1_024

export function checkedGuardOptions(where: string, options: GuardOptions, more: readonly string[] = []): void {
  check.knownOptions(where, options, ['resource', 'ceiling', ...more])
  if (options.resource !== undefined) checkName('resource', options.resource)
  if (options.ceiling !== undefined) check.fence('ceiling', options.ceiling, MAX_FENCE)
}

/** Databases take no NUL in a text. */
export function checkName(option: string, value: unknown): asserts value is string {
  check.text(option, value, MAX_RESOURCE_BYTES)
  if (value.includes('\0')) throw new RangeError(`${option} must have no NUL character`)
}

/** @throws {TypeError} {@link RangeError} for what is no fence, or an absurd one. */
export function presentedBy(lease: Fenced, { resource, ceiling = CEILING }: GuardOptions): Presented {
  const { key, fence, scope = '' } = typeof lease === 'object' && lease !== null ? lease : ({} as Partial<Fenced>)
  if (typeof fence !== 'bigint' || typeof key !== 'string' || typeof scope !== 'string') {
    const [what, value] =
      typeof fence !== 'bigint' ? ['fence', fence] : typeof key !== 'string' ? ['key', key] : ['scope', scope]
    throw new TypeError(`lease must be a lease, or { key, fence } with a bigint, but its ${what} is ${typeof value}`)
  }
  checkName('the key of the lease', key)
  if (fence === 0n)
    throw new RangeError(
      'the fence of this lease is 0: it comes from a store without fences, and nobody could be told from a later holder by it',
    )
  if (fence < 0n || fence > ceiling)
    throw new RangeError(
      `fence must lie between 1n and the ceiling of ${ceiling}n, but got ${fence}n${fence > ceiling ? '; where your fences are that high, set the option ceiling' : ''}`,
    )
  return { resource: resource ?? key, fence, scope }
}

/** @throws {StaleFenceError} {@link FenceScopeError} unless the fence is at least as high as the one that was seen. */
export function judge({ resource, fence, scope }: Presented, seen: Mark): void {
  if (scope !== seen.scope) throw new FenceScopeError({ resource, presented: scope, current: seen.scope })
  if (fence < seen.fence) throw new StaleFenceError({ resource, presented: fence, current: seen.fence })
}

/**
 * What `JSON.stringify(lease)` has written, for guards in another process: the fence is text there, since numbers in JSON are not exact beyond 2^53.
 * Takes the text, or what `JSON.parse` made of it.
 * @throws TypeError for anything else; a fence that is a number may have been rounded on its way, and is refused.
 */
export function fencedFrom(json: unknown): Fenced {
  const value = typeof json === 'string' ? parsed(json) : json
  const {
    key,
    fence,
    scope = '',
  } = typeof value === 'object' && value !== null ? (value as Record<string, unknown>) : {}
  if (typeof key !== 'string' || typeof scope !== 'string' || typeof fence !== 'string' || !isDecimal(fence))
    throw new TypeError('expected what JSON.stringify(lease) gives: { "key": text, "fence": digits as text }')
  return { key, fence: BigInt(fence), scope }
}

function parsed(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return null
  }
}

/** At most 19 digits, and only one way to write each number. */
export const isDecimal = (text: string): boolean => /^(?:0|[1-9]\d{0,18})$/.test(text)
