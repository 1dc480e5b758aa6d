/** Decides from INFO whether the server can evict leases, and whether it has evicted keys. */
import type { Finding } from '../../store.js'
import { storeOption } from '../../util/message-style.js'
import type { Settings } from './options.js'

type Info = ReadonlyMap<string, string>

const PAGE = 'docs/stores/redis.md#turn-off-eviction'
/** Names no setting, because a full cache that may not evict refuses the application's writes. */
const REMEDY = `Leases need a server that never evicts keys, so they cannot share one with a cache; see ${PAGE}`

const allowEvictionName = (): string => storeOption('allowEviction', 'allow-eviction=yes')

/** Whether the server has an eviction policy, or hides it. Its memory limit and evictions are then monitored. */
export const monitorsEviction = (info: Info, { serverChecks }: Settings): boolean =>
  serverChecks && info.get('maxmemory_policy') !== 'noeviction'

/** A hidden limit counts as a limit. */
const hasMemoryLimit = (info: Info): boolean => info.get('maxmemory') !== '0'

export function evictionObstacle(info: Info, settings: Settings): string | null {
  const policy = info.get('maxmemory_policy')
  if (!monitorsEviction(info, settings) || !policy || !hasMemoryLimit(info) || settings.allowEviction) return null
  return (
    `may evict leases before they expire (INFO: maxmemory_policy:${policy}). ` +
    `${REMEDY}. To accept the risk instead, set ${allowEvictionName()}`
  )
}

/** Only `FirstLeaseChecks` refuses such a server, because a process that is already running must go on. */
export function hiddenEvictionObstacle(info: Info, settings: Settings): string | null {
  const count = Number(info.get('evicted_keys'))
  if (!settings.serverChecks || settings.allowEviction || info.has('maxmemory_policy') || !(count > 0)) return null
  return (
    `hides its eviction policy and has evicted keys (INFO: evicted_keys:${count}), so it may evict leases too. ` +
    `${REMEDY}. If this server no longer evicts keys, or to accept the risk, set ${allowEvictionName()}`
  )
}

function describeEvictions(info: Info): string | null {
  const count = Number(info.get('evicted_keys'))
  if (!(count > 0)) return null
  const fact = `the server has evicted keys (INFO: evicted_keys:${count})`
  return `${fact}, and an evicted lease can have two holders. ${REMEDY}`
}

export function warnAboutEviction(info: Info, location: string, settings: Settings): void {
  if (!monitorsEviction(info, settings) || evictionObstacle(info, settings) !== null) return
  if (!settings.isAdmitted && hiddenEvictionObstacle(info, settings) !== null) return
  if (!info.has('maxmemory_policy') && !settings.allowEviction) {
    settings.warnings.warn(
      'HOLDFAST_REDIS_EVICTION_UNKNOWN',
      `${location} does not report its eviction policy, and may delete a lease while it is held. ${REMEDY}. ` +
        `If this server never evicts keys, set ${allowEvictionName()} to turn off this warning.`,
    )
  }
  const evictions = describeEvictions(info)
  if (evictions !== null) settings.warnings.warn('HOLDFAST_REDIS_EVICTING', `${location}: ${evictions}.`)
}

export function evictionFindings(info: Info, settings: Settings): Finding[] {
  if (!monitorsEviction(info, settings)) return []
  const findings: Finding[] = []
  const warn = (message: string) => findings.push({ level: 'warning', message })
  const policy = info.get('maxmemory_policy')
  if (policy && !hasMemoryLimit(info))
    findings.push({ level: 'info', message: `maxmemory-policy ${policy} has no effect while maxmemory is 0` })
  else if (settings.allowEviction)
    warn(
      `${allowEvictionName()} is set and maxmemory-policy is ${policy ?? 'unknown'}: ` +
        'a lease may be evicted while it is held',
    )
  if (!policy) warn(`the server does not report its eviction policy. ${REMEDY}`)
  const evictions = describeEvictions(info)
  if (evictions !== null) warn(evictions)
  return findings
}
