import { type Fenced, isDecimal, resolveFence } from '../fenced.js'
import { readerToken } from '../reader.js'

/** In lower case, as Node.js reports header names. */
export const HEADER = 'fencing-token'

/** The longest key and scope that a header may carry. They equal the limits on a lease's key and on `fenceScope`. */
export const MAX_BYTES = { key: 1_024, scope: 255 }
/** Longer headers are refused unread, because matching a huge one against `HEADER_PATTERN` would overflow the stack. */
const MAX_LENGTH = 4_096

/** One character or escape sequence of `encodeURIComponent` output. */
const ENCODED_CHAR = "[\\w.!~*'()-]|%[0-9A-F]{2}"
const HEADER_PATTERN = new RegExp(
  `^(\\d+); key=((?:${ENCODED_CHAR})+)(?:; scope=((?:${ENCODED_CHAR})*))?(?:; read=([1-9]\\d{0,18}))?$`,
)

/**
 * Formats the value of the `Fencing-Token` header. The key and scope are percent-encoded, and an empty scope is
 * omitted. A read lease with `fencedReads` gives `0; key=KEY; read=TOKEN`, which no service takes for a writer's.
 *
 * @example
 * ```ts
 * import { fencingToken } from 'holdfast/fencing'
 *
 * fencingToken({ key: 'nightly report', fence: 34n, scope: 'eu' })
 * // '34; key=nightly%20report; scope=eu'
 * ```
 */
export function fencingToken(lease: Fenced): string {
  const reader = readerToken(lease)
  const { fence, scope } = resolveFence(reader ?? lease, {})
  const names = `key=${encodeURIComponent(lease.key)}${scope === '' ? '' : `; scope=${encodeURIComponent(scope)}`}`
  return reader ? `0; ${names}; read=${fence}` : `${fence}; ${names}`
}

/**
 * Parses a `Fencing-Token` header. Returns null if it is malformed or repeated (joined by a comma), or if the key
 * exceeds 1,024 bytes or the scope 255.
 *
 * @example
 * ```ts
 * import { readFencingToken } from 'holdfast/fencing'
 *
 * readFencingToken('34; key=billing') // { key: 'billing', fence: 34n, scope: '' }
 * ```
 */
export function readFencingToken(value: string): Fenced | null {
  if (String(value).length > MAX_LENGTH) return null
  const [, digits = '', encodedKey = '', encodedScope = '', read] = HEADER_PATTERN.exec(value) ?? []
  if (!isDecimal(digits) || (read !== undefined && digits !== '0')) return null
  try {
    const [key, scope] = [decodeURIComponent(encodedKey), decodeURIComponent(encodedScope)]
    if (Buffer.byteLength(key) > MAX_BYTES.key || Buffer.byteLength(scope) > MAX_BYTES.scope) return null
    return { key, fence: BigInt(digits), ...(read !== undefined && { readFence: BigInt(read) }), scope }
  } catch {
    return null
  }
}
