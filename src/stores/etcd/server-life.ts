/** What is known of the cluster, and what weakens its promise. */

import type { Cancellation, Finding, Probe } from '../../store.js'
import type { Client } from './client.js'
import { HEADER_ONLY } from './connection.js'
import { isCompacted, isDenied } from './errors.js'
import type { KeySpace } from './keys.js'
import { traits } from './options.js'
import { look, revisionIn } from './requests.js'

interface Fault {
  /** By minor version, the first release without it. Versions after these never had it. */
  readonly mended: Readonly<Record<string, number>>
  readonly message: string
}

/** From etcd's change logs, https://github.com/etcd-io/etcd/tree/main/CHANGELOG */
const FAULTS: readonly Fault[] = [
  {
    mended: { '3.4': 31, '3.5': 13 },
    message: 'a leader that was stuck for a while may end leases that are kept alive (etcd-io/etcd#15247)',
  },
  {
    mended: { '3.4': 32, '3.5': 14 },
    message: 'revisions, and so fences, can go back after a crash during compaction (etcd-io/etcd#17780)',
  },
  {
    mended: { '3.4': 21, '3.5': 5 },
    message: 'a cluster of one member can forget what it has confirmed when it crashes (etcd-io/etcd#14370)',
  },
  {
    mended: { '3.4': 38, '3.5': 23, '3.6': 5 },
    message: 'renewing a lease that was just revoked can report success (etcd-io/etcd#20590)',
  },
  {
    mended: { '3.4': 42, '3.5': 28, '3.6': 9 },
    message: 'a member can return stale reads after its process was paused (etcd-io/etcd#20418)',
  },
]

const STATUS_DENIED: Finding = {
  level: 'info',
  message:
    'the version and alarms were not checked: this etcd release shows its status only to users with the root role',
}

/** Of so many revisions a cluster that looks after itself has forgotten the first ones. */
const LONG_HISTORY = 10_000n

export async function probe(
  client: Client,
  space: KeySpace,
  signal: Cancellation,
  longHistory = LONG_HISTORY,
): Promise<Probe> {
  const status = await client.ask('Maintenance/Status', Buffer.alloc(0), signal).catch((error) => {
    if (isDenied(error)) return null
    throw error
  })
  const response = status ?? (await client.ask(HEADER_ONLY, Buffer.alloc(0), signal))
  const revision = revisionIn(response)
  const isHoarding = revision > longHistory && (await knowsAll(client, space, signal))
  const cluster = BigInt.asUintN(64, response.message(1).int(1)).toString(16)
  const findings = status ? [...faultsOf(status.text(2)), ...alarmsIn(status.texts(8))] : [STATUS_DENIED]
  if (isHoarding) findings.push(hoards(revision))
  return { id: `etcd ${cluster}`, incarnation: cluster, ...(status && { version: status.text(2) }), traits, findings }
}

const knowsAll = (client: Client, space: KeySpace, signal: Cancellation): Promise<boolean> =>
  client.ask('KV/Range', look({ ...space.leases('default', ''), limit: 1, at: 1n }), signal).then(
    () => true,
    (error) => {
      // The user may be restricted to another namespace.
      if (isCompacted(error) || isDenied(error)) return false
      throw error
    },
  )

const hoards = (revision: bigint): Finding => ({
  level: 'warning',
  message: `it has never been compacted in ${revision} revisions, and is full one day: start it with --auto-compaction-retention=1h`,
})

export function faultsOf(version: string): Finding[] {
  const [major = 0, minor = 0, patch = 0] = version.split('.').map((part) => Number.parseInt(part, 10))
  if (major < 3 || (major === 3 && minor < 4))
    return [{ level: 'warning', message: `etcd ${version} is older than this store was made for: 3.4` }]
  const series = `${major}.${minor}`
  return FAULTS.filter(({ mended }) => patch < (mended[series] ?? 0)).map(({ mended, message }) => {
    return { level: 'warning', message: `etcd ${version}: ${message}; mended in ${series}.${mended[series]}` }
  })
}

function alarmsIn(errors: readonly string[]): Finding[] {
  return errors.map((error) => {
    if (/NOSPACE/.test(error))
      return {
        level: 'warning',
        message: `it is full and takes no writes, so nobody gets a lease (${error.trim()}): compact and defragment it, then run etcdctl alarm disarm`,
      }
    if (/CORRUPT/.test(error))
      return {
        level: 'unsafe',
        message: `a member has other data than the rest (${error.trim()}): remove and replace it`,
      }
    return { level: 'warning', message: `the member reports: ${error.trim()}` }
  })
}
