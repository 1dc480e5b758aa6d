import { formatDuration } from '../../util/format-duration.js'
import { assertDetachable, readToken, renewDetached, reportResult } from '../detached-lease.js'
import { usageError } from '../exit.js'
import type { Parsed } from '../parser/args.js'
import { readFlags } from '../parser/flags.js'
import { RENEW_FLAGS } from '../specs/detached.js'
import { resolveTarget } from '../stores/target.js'
import { parseKey, withLeases } from './common.js'

/** `holdfast renew`: restarts the TTL of the lease in `HOLDFAST_OWNER`. */
export async function renew(parsed: Parsed): Promise<number> {
  const target = resolveTarget(parsed)
  const token = readToken(parseKey(parsed), target)
  const lease = { ...token, ...readFlags(parsed, RENEW_FLAGS) }
  return withLeases(target, async (_leases, store) => {
    assertDetachable(store, lease)
    const result = await renewDetached(store, lease)
    // etcd cannot change a TTL, and the script must not rely on time that it did not get.
    if (result.kind === 'renewed' && lease.ttlMs > Math.max(result.ttlMs, token.ttlMs))
      throw usageError(
        `${target.location} renewed the lease for only ${formatDuration(result.ttlMs)}; ` +
          'give the longer --ttl to holdfast acquire',
      )
    return reportResult(parsed, target, store, lease, result)
  })
}
