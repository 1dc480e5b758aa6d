import { assertDetachable, readToken, renewDetached, reportResult } from '../detached-lease.js'
import type { Parsed } from '../parser/args.js'
import { positiveDurationOption } from '../run/request.js'
import { resolveTarget } from '../stores/target.js'
import { parseKey, withLeases } from './common.js'

/** `holdfast renew`: restarts the TTL of the lease in `HOLDFAST_OWNER`. */
export async function renew(parsed: Parsed): Promise<number> {
  const target = resolveTarget(parsed)
  const token = readToken(parseKey(parsed), target)
  const lease = { ...token, ttlMs: positiveDurationOption(parsed, 'ttl') ?? token.ttlMs }
  return withLeases(target, async (_leases, store) => {
    assertDetachable(store, lease)
    return reportResult(parsed, target, lease, await renewDetached(store, lease))
  })
}
