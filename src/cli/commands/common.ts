import { createLeases, type Leases } from '../../core/leases.js'
import { DEFAULTS } from '../../core/options.js'
import { sleep, systemEnvironment } from '../../runtime/environment.js'
import type { Store } from '../../store.js'
import * as check from '../../util/validate.js'
import type { Parsed } from '../parser/args.js'
import { asUsage } from '../exit.js'
import { openStore, type Target } from '../stores/target.js'
import { checkNestedNamespace, printWarning } from '../warnings.js'

export function keyOf(parsed: Parsed): string {
  const key = parsed.positionals[0] ?? ''
  asUsage(() => check.key(key))
  return key
}

/** For giving back what was asked for in vain: where the store is away, that ends by itself. */
const GIVEN_BACK_MS = 1_000

/** Whoever waits for an answer gets it soon, whatever the store does. */
export const closedSoon = (leases: Leases): Promise<void> =>
  Promise.race([leases.close().catch(() => {}), sleep(systemEnvironment().clock, GIVEN_BACK_MS, { keepAlive: true })])

/** For commands that hold nothing themselves. */
export async function withLeases<T>(target: Target, work: (leases: Leases, store: Store) => Promise<T>): Promise<T> {
  const { namespace } = target
  checkNestedNamespace(namespace, printWarning)
  const store = await openStore(target)
  // Nothing depends on it; a store may know none so long.
  const ttlMs = Math.min(DEFAULTS.ttlMs, store.traits.ttlMaxMs)
  const callTimeoutMs = Math.min(DEFAULTS.callTimeoutMs(DEFAULTS.ttlMs), Math.floor(ttlMs / 2))
  const options = { ttlMs, callTimeoutMs, onWarning: printWarning, ...(namespace !== undefined && { namespace }) }
  const leases = asUsage(() => createLeases(store, options))
  try {
    return await work(leases, store)
  } finally {
    // Nothing is held here, so nothing can be left behind; the error of the work is the one that counts.
    await closedSoon(leases)
  }
}
