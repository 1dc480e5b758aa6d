/** Decides from INFO whether the server can evict leases, and whether it has evicted keys. */
import type { Finding } from '../../store.js'
import { storeOption } from '../../util/message-style.js'
import type { Settings } from './options.js'

type Info = ReadonlyMap<string, string>

const REMEDY = "Set maxmemory-policy to noeviction in redis.conf or in your provider's console or parameter group"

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
    `${REMEDY}, use a dedicated server, or accept the risk with ${allowEvictionName()}`
  )
}

function describeEvictions(info: Info): string | null {
  const count = Number(info.get('evicted_keys'))
  if (!(count > 0)) return null
  return (
    `the server has evicted keys (INFO: evicted_keys:${count}), and an evicted lease can have two holders. ` +
    `${REMEDY}, or add memory`
  )
}

export function warnAboutEviction(info: Info, location: string, settings: Settings): void {
  if (!monitorsEviction(info, settings) || evictionObstacle(info, settings) !== null) return
  if (!info.has('maxmemory_policy') && !settings.allowEviction) {
    settings.warnings.warn(
      'HOLDFAST_REDIS_EVICTION_UNKNOWN',
      `${location} does not report its eviction policy. Any policy other than noeviction can delete a ` +
        "lease while it is held. Check maxmemory-policy in the server's or provider's settings, then set " +
        `${allowEvictionName()} to turn off this warning.`,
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
  if (!policy) warn('the server does not report its eviction policy; check that it is noeviction')
  const evictions = describeEvictions(info)
  if (evictions !== null) warn(evictions)
  return findings
}
