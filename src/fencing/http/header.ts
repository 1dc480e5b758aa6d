import { type Fenced, isDecimal, resolveFence } from '../fenced.js'

/** In lower case, as Node.js reports header names. */
export const HEADER = 'fencing-token'

/** One character or escape sequence of `encodeURIComponent` output. */
const ENCODED_CHAR = "[\\w.!~*'()-]|%[0-9A-F]{2}"
const HEADER_PATTERN = new RegExp(`^(\\d+); key=((?:${ENCODED_CHAR})+)(?:; scope=((?:${ENCODED_CHAR})*))?$`)

/**
 * Formats the value of the `Fencing-Token` header. The key and scope are percent-encoded, and an empty scope is
 * omitted.
 *
 * @example
 * ```ts
 * import { fencingToken } from 'holdfast/fencing'
 *
 * fencingToken({ key: 'nightly report', fence: 34n, scope: 'eu' }) // '34; key=nightly%20report; scope=eu'
 * ```
 */
export function fencingToken(lease: Fenced): string {
  const { fence, scope } = resolveFence(lease, {})
  return `${fence}; key=${encodeURIComponent(lease.key)}${scope === '' ? '' : `; scope=${encodeURIComponent(scope)}`}`
}

/**
 * Parses a `Fencing-Token` header. Returns null if it is malformed or repeated (joined by a comma).
 *
 * @example
 * ```ts
 * import { readFencingToken } from 'holdfast/fencing'
 *
 * readFencingToken('34; key=billing') // { key: 'billing', fence: 34n, scope: '' }
 * ```
 */
export function readFencingToken(value: string): Fenced | null {
  const [, digits = '', key = '', scope = ''] = HEADER_PATTERN.exec(value) ?? []
  if (!isDecimal(digits)) return null
  try {
    return { key: decodeURIComponent(key), fence: BigInt(digits), scope: decodeURIComponent(scope) }
  } catch {
    return null
  }
}
