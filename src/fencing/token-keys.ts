/**
 * Remembers which key each recent token in this process belongs to. A resource stores its highest token, but not the
 * key. When a write is refused, this lets the error point out that the resource is being guarded with two different
 * keys, such as two permits of a semaphore, instead of suggesting that the caller's lease is outdated.
 */
import { StaleFenceError } from '../errors.js'
import { BoundedMap } from '../util/bounded-map.js'

interface Token {
  readonly resource: string
  readonly key: string
  readonly fence: bigint
}

const MAX_TOKENS = 1_000
const keys = new BoundedMap<string, string>(MAX_TOKENS)

const tokenId = (resource: string, fence: bigint): string => `${fence} ${resource}`

export function rememberKey({ resource, key, fence }: Token): void {
  keys.setNewest(tokenId(resource, fence), key)
}

/** Creates the error for a token below `current`. It names both keys if they are known to differ. */
export function staleError(
  { resource, key, fence }: Token,
  current: bigint,
  currentKey: string | undefined = keys.get(tokenId(resource, current)),
): StaleFenceError {
  return new StaleFenceError({ resource, presented: fence, current, key, currentKey })
}
