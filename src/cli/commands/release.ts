import { assertDetachable, readToken, releaseDetached, reportResult } from '../detached-lease.js'
import type { Parsed } from '../parser/args.js'
import { resolveTarget } from '../stores/target.js'
import { parseKey, withLeases } from './common.js'

/** `holdfast release`: releases the lease in `HOLDFAST_OWNER`. */
export async function release(parsed: Parsed): Promise<number> {
  const target = resolveTarget(parsed)
  const lease = readToken(parseKey(parsed), target)
  return withLeases(target, async (_leases, store) => {
    assertDetachable(store, lease)
    return reportResult(parsed, target, store, lease, await releaseDetached(store, lease))
  })
}
