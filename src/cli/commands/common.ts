import { DEFAULTS } from '../../core/options.js'
import { createLeases, type Leases } from '../../leases.js'
import { sleep, systemEnvironment } from '../../runtime/environment.js'
import type { Store, WarningListener } from '../../store.js'
import * as check from '../../util/validate.js'
import { asUsage } from '../exit.js'
import { has, type Parsed } from '../parser/args.js'
import { STORE_FLAGS } from '../specs/spec.js'
import { ignoredNamespace, namingOf, openStore, type Target } from '../stores/target.js'
import { isStoreUrl } from '../stores/url-hint.js'
import { describesWait, printWarning } from '../warnings.js'

/** Whether the key will be refused as a store URL. No file may record it, because it can contain a password. */
export const hasUrlAsKey = (parsed: Parsed): boolean =>
  isStoreUrl(parsed.positionals[0] ?? '') && !has(parsed, STORE_FLAGS.allowUnusualNames.name)

export function parseKey(parsed: Parsed): string {
  const key = parsed.positionals[0] ?? ''
  asUsage(() => check.key(key))
  return key
}

/** Time allowed for releasing abandoned acquisitions. If the store is unreachable, they expire instead. */
const CLOSE_TIMEOUT_MS = 1_000

/** Closes `leases`, ignoring errors. The wait is limited, so that an unresponsive store cannot delay the exit. */
export const closeWithTimeout = (leases: Leases): Promise<void> =>
  Promise.race([
    leases.close().catch(() => {}),
    sleep(systemEnvironment().clock, CLOSE_TIMEOUT_MS, { keepAlive: true }),
  ])

/** Opens the target, runs `work`, and closes it again. Used by the commands that do not keep a lease. */
export async function withLeases<T>(
  target: Target,
  work: (leases: Leases, store: Store) => Promise<T>,
  more: { readonly label?: string } = {},
): Promise<T> {
  const ignored = ignoredNamespace(target)
  if (ignored) printWarning(ignored)
  const store = await openStore(target)
  // The TTL is irrelevant here, but must not exceed the store's maximum.
  const ttlMs = Math.min(DEFAULTS.ttlMs, store.traits.ttlMaxMs)
  // The longest allowed: the first call includes TLS, the login and finding credentials.
  const callTimeoutMs = Math.floor(ttlMs / 2)
  const onWarning: WarningListener = (warning) => {
    if (!describesWait(warning)) printWarning(warning)
  }
  const options = { ttlMs, callTimeoutMs, onWarning, ...more, ...namingOf(target) }
  const leases = asUsage(() => createLeases(store, options))
  try {
    return await work(leases, store)
  } finally {
    // No lease is held at this point, and an error from closing must not hide an error from `work`.
    await closeWithTimeout(leases)
  }
}
