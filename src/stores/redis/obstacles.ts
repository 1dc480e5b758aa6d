/** Finds every reason why a server cannot grant leases, so that one error can name all the options it needs. */
import { storeOption } from '../../util/message-style.js'
import { evictionObstacle } from './eviction.js'
import type { Settings } from './options.js'

export const noServerChecksName = (): string => storeOption('serverChecks: false', 'server-checks=no')
const hashTagName = (): string => storeOption('hashTag: true', 'hash-tag=yes')

export const shardsObstacle = (): string =>
  `spreads keys over several shards. Set ${hashTagName()} in every process, or use a cluster client for a Redis Cluster`

/** `infoError` is the server's reason for rejecting INFO, or `null` if it replied without a `run_id`. */
export const hiddenRunIdObstacle = (infoError: string | null): string =>
  (infoError === null
    ? 'has no run_id in its INFO reply, so restarts cannot be detected. If it is a Redis-compatible server, set'
    : `does not permit INFO (${infoError}), so restarts cannot be detected. Permit it (ACL +info), or set`) +
  ` ${noServerChecksName()} and accept that a key can have two holders after the server loses data`

/** Returns the obstacles that INFO shows. Each continues a sentence whose subject is the server. */
export function findObstacles(info: ReadonlyMap<string, string>, inCluster: boolean, settings: Settings): string[] {
  const obstacles: string[] = []
  const role = info.get('role')
  // A Cluster replica is harmless, because it redirects requests to its master.
  if (!inCluster && role !== undefined && role !== 'master') {
    const master = info.has('master_host') ? ` of ${info.get('master_host')}:${info.get('master_port')}` : ''
    obstacles.push(`is a replica${master} (INFO: role:${role}) and cannot grant leases. Connect to the master`)
  }
  if (!inCluster && !settings.hashTag && info.get('cluster_enabled') === '1') {
    obstacles.push(
      'is a Redis Cluster node (INFO: cluster_enabled:1), but the client is for a single server. ' +
        'Use a cluster client (Cluster, createCluster) or a redis+cluster:// URL. ' +
        `If this endpoint serves all shards, set ${hashTagName()} instead`,
    )
  }
  if (inCluster && info.get('cluster_enabled') === '0')
    obstacles.push(
      'is not a Redis Cluster node (INFO: cluster_enabled:0). Use a single-server client or a redis:// URL',
    )
  const eviction = evictionObstacle(info, settings)
  return eviction === null ? obstacles : [...obstacles, eviction]
}

export const describeObstacles = (obstacles: readonly string[]): string => obstacles.join('. It also ')
