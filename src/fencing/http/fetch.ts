import { type Fenced, resolveFence } from '../fenced.js'
import { readerToken } from '../reader.js'
import { staleError } from '../token-keys.js'
import { fencingToken, HEADER, readFencingToken } from './header.js'

/**
 * Wraps `fetch` so that every request carries the lease's `Fencing-Token` header. This protects only services that
 * check the header, for example with {@link httpGuard}.
 *
 * @returns A function that rejects with {@link StaleFenceError} if the service reports a higher token. All other
 * responses, including those for a wrong key or scope, are returned as usual.
 * @example
 * ```ts
 * import type { Lease } from 'holdfast'
 * import { fencedFetch } from 'holdfast/fencing'
 *
 * declare const lease: Lease
 * await fencedFetch(lease)('https://example.com/report', {
 *   method: 'PUT',
 *   body: 'done',
 * })
 * ```
 */
export function fencedFetch(lease: Fenced, fetch: typeof globalThis.fetch = globalThis.fetch): typeof globalThis.fetch {
  const token = fencingToken(lease)
  return async (input, init) => {
    // `input` may be a Request with headers. `instanceof Request` would miss one from a package such as undici.
    const headers = new Headers(init?.headers ?? (input as Partial<Request> | undefined)?.headers)
    headers.set(HEADER, token)
    const response = await fetch(input, { ...init, headers })
    const reply = response.status === 409 ? (response.headers.get(HEADER) ?? '') : ''
    const current = /^(\d{1,19})(?:;|$)/.exec(reply)?.[1]
    if (current === undefined) return response
    discard(response.body)
    throw staleError(resolveFence(readerToken(lease) ?? lease, {}), BigInt(current), readFencingToken(reply)?.key)
  }
}

/** Frees a response's connection. The body is a web stream, or with node-fetch a stream of Node.js. */
function discard(body: { cancel?(): Promise<void>; resume?(): unknown } | null): void {
  // cancel() is not awaited: it rejects if the connection broke, and waits for the clone's reader if there is one.
  if (body?.cancel) Promise.resolve(body.cancel()).catch(() => {})
  else body?.resume?.()
}
