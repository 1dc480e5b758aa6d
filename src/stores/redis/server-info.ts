/** Inspects the server on each new connection: its role, eviction policy, persistence and restart grace period. */
import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { DataLoss, Finding } from '../../store.js'
import { formatMs, optionName } from '../../util/message-style.js'
import { markStarting } from '../../util/trial.js'
import { graceFinding } from '../shared/grace-advice.js'
import { isCrossSlot, redactedMessage, replyToList, replyToText, serverErrorCode } from './errors.js'
import { evictionFindings, hiddenEvictionObstacle, monitorsEviction, warnAboutEviction } from './eviction.js'
import type { Counter } from './keys.js'
import { getFromMaster } from './lua/reads.js'
import {
  describeObstacles,
  findObstacles,
  hiddenRunIdObstacle,
  noServerChecksName,
  shardsObstacle,
} from './obstacles.js'
import type { Settings } from './options.js'
import {
  computeGracePeriod,
  type FirstSeen,
  type GracePeriod,
  gracePeriodMs,
  MAX_CLOCK_SKEW_MS,
  NO_GRACE_PERIOD,
  type UptimeReading,
  withGraceAdvice,
} from './restart-grace.js'

/** Information about one server process. A restart changes `runId`. */
export interface ServerInfo extends GracePeriod {
  /** `null` if the server hides it, which requires `serverChecks: false`. */
  readonly runId: string | null
  readonly version: string
  readonly isClusterNode: boolean
  /** Whether the server is a replica outside a Cluster. A new connection to its address may reach the master. */
  readonly isReplica: boolean
  readonly monitorsEviction: boolean
  /** Set if the server has evicted keys under a hidden policy. It continues a sentence about the server. */
  readonly hiddenEviction: string | null
  /** Set if the server's configuration makes it unsafe to grant leases. */
  readonly unsafeError: StoreUnsafeError | null
  /** Whether leases and the fence counter survive a server crash. */
  readonly durable: boolean
  /** Server time minus local monotonic time, in µs. It is too large by at most one round trip. */
  readonly clockOffsetUs: number
  readonly serverTimeMs: number
  /** A time on the server's clock by which it had started. */
  readonly startedAtMs: number
  /** The server's start, unless it is known to have kept its data, or hides its uptime. */
  readonly restartLoss: DataLoss | undefined
  /** `hasReceived` is whether this process has ever had data from a master. */
  readonly replication: {
    readonly id: string | undefined
    readonly hasFormerId: boolean
    readonly hasReceived: boolean
  }
  readonly findings: readonly Finding[]
}

type SendCommand = (...args: string[]) => Promise<unknown>

const MIN_REPLICAS = 'min-replicas-to-write'
const RUN_ID = /^[0-9a-f]+$/

export async function inspectServer(
  send: SendCommand,
  location: string,
  counter: Counter | null,
  settings: Settings,
  firstSeen: FirstSeen,
): Promise<ServerInfo> {
  const facts = await readFacts(send, location, counter, settings)
  const { info, infoError, runId, receivedAt } = facts
  const durable = settings.serverChecks && isDurable(facts)
  if (counter) await updatePersistenceMarker(send, counter, facts, durable)
  const grace = gracePeriodOf(facts, durable, settings, firstSeen)

  const isClusterNode = info.has('cluster_enabled') ? info.get('cluster_enabled') === '1' : facts.inCluster
  const lacksRunId = runId === null && settings.serverChecks
  const obstacles = findObstacles(info, facts.inCluster, settings)
  if (lacksRunId) obstacles.unshift(hiddenRunIdObstacle(infoError))
  // If nothing else stops or delays the first script, that script finds out about shards without an extra round trip.
  const isBlocked = obstacles.length > 0 || grace.readyAt > receivedAt
  if (isBlocked && counter && !settings.hashTag && !isClusterNode && (await hasShards(send, counter)))
    obstacles.push(shardsObstacle())
  if (lacksRunId) throw new StoreError(`${location}: the server ${describeObstacles(obstacles)}`, 'none')
  const unsafeError = obstacles.length > 0 ? new StoreUnsafeError(`${location} ${describeObstacles(obstacles)}`) : null
  warnAboutEviction(info, location, settings)
  return {
    runId,
    version: describeVersion(info),
    isClusterNode,
    isReplica: isReplica(facts),
    monitorsEviction: monitorsEviction(info, settings),
    hiddenEviction: hiddenEvictionObstacle(info, settings),
    unsafeError,
    ...grace,
    durable,
    clockOffsetUs: facts.clockOffsetUs,
    serverTimeMs: facts.serverTimeMs,
    startedAtMs: Math.floor(Math.min(facts.serverTimeMs, latestStartMs(facts))),
    restartLoss:
      (durable && facts.survived) || !(facts.uptimeMs >= 0) ? undefined : { cause: 'start', agoMs: facts.uptimeMs },
    replication: {
      id: info.get('master_replid'),
      hasFormerId: info.get('role') === 'master' && /[1-9a-f]/.test(info.get('master_replid2') ?? ''),
      hasReceived: info.get('total_net_repl_input_bytes') !== '0',
    },
    findings: collectFindings(facts, durable, settings, grace, unsafeError),
  }
}

async function readFacts(
  send: SendCommand,
  location: string,
  counter: Counter | null,
  settings: Settings,
): Promise<ServerFacts> {
  const { clock } = settings.environment
  const sentAt = clock.now()
  // One round trip. Providers often forbid CONFIG, and the scripts report a counter of the wrong type, so neither
  // failure is an error here.
  const [{ info, infoError }, timeReply, config, replication, value, durableSince] = await Promise.all([
    readInfo(send),
    send('TIME').then(replyToList),
    send('CONFIG', 'GET', '*append*').then(parsePairs, ignoreRejection),
    send('CONFIG', 'GET', MIN_REPLICAS).then(parsePairs, ignoreRejection),
    counter && send(...getFromMaster(counter.value)).then(textOrNull, ignoreRejection),
    counter &&
      send(...getFromMaster(counter.durableSince))
        .then(textOrNull, ignoreRejection)
        .then(runIdOrNull),
  ])
  const receivedWall = clock.wall()
  const receivedAt = clock.now()
  const runId = runIdOrNull(info.get('run_id') ?? null)
  if (info.get('loading') === '1')
    throw markStarting(new StoreError(`${location}: the server is still loading its data; retry later`, 'none'))

  const timeUs = Number(replyToText(timeReply[0])) * 1e6 + Number(replyToText(timeReply[1]))
  const lowestSkewMs = timeUs / 1000 - receivedWall
  return {
    location,
    info,
    infoError,
    runId,
    config,
    minReplicas: replication?.has(MIN_REPLICAS) ? Number(replication.get(MIN_REPLICAS)) : null,
    sentAt,
    receivedAt,
    serverTimeMs: timeUs / 1000,
    clockOffsetUs: timeUs - sentAt * 1000,
    clockSkewMs: lowestSkewMs > 0 ? lowestSkewMs : Math.min(lowestSkewMs + (receivedAt - sentAt), 0),
    uptimeMs: Number(info.get('uptime_in_seconds') ?? -1) * 1000,
    inCluster: counter === null,
    durableSince,
    survived: value !== null && durableSince !== null && durableSince !== runId,
  }
}

/** Records whether this run is durable. After a restart, CONFIG cannot show whether the previous run was. */
async function updatePersistenceMarker(
  send: SendCommand,
  counter: Counter,
  facts: ServerFacts,
  durable: boolean,
): Promise<void> {
  const { runId, durableSince } = facts
  if (runId === null) return
  if (durable && durableSince === null) await send('SET', counter.durableSince, runId, 'NX').catch(ignoreRejection)
  if (isKnownVolatile(facts) && durableSince !== null) await send('DEL', counter.durableSince).catch(ignoreRejection)
}

const isReplica = ({ inCluster, info }: ServerFacts): boolean =>
  !inCluster && (info.get('role') ?? 'master') !== 'master'

function gracePeriodOf(facts: ServerFacts, durable: boolean, settings: Settings, firstSeen: FirstSeen): GracePeriod {
  const { runId, survived } = facts
  if (runId === null || !settings.serverChecks || settings.trustRestart || (durable && survived)) return NO_GRACE_PERIOD
  return computeGracePeriod(facts, firstSeen.first(runId, facts), describeLossRisk(facts, durable), settings)
}

/** Uptime is the difference of two times that were rounded down to seconds. */
const latestStartMs = ({ serverTimeMs, uptimeMs }: ServerFacts): number =>
  (Math.floor(serverTimeMs / 1000) + 1) * 1000 - uptimeMs

/** Runs INFO. If the server rejects the command, `info` is empty and `infoError` has the server's reason. */
async function readInfo(send: SendCommand): Promise<{ info: ReadonlyMap<string, string>; infoError: string | null }> {
  try {
    return { info: parseInfo(replyToText(await send('INFO'))), infoError: null }
  } catch (error) {
    const code = serverErrorCode(error)
    if (code !== 'NOPERM' && code !== 'ERR') throw error
    return { info: new Map(), infoError: redactedMessage((error as StoreError).cause) }
  }
}

/** Whether the server rejects a script whose keys are in different hash slots. */
const hasShards = (send: SendCommand, { value, durableSince }: Counter): Promise<boolean> =>
  send('EVAL', 'return 0', '2', value, durableSince).then(() => false, isCrossSlot)

/** Valkey and Dragonfly report a fixed `redis_version` for compatibility. */
function describeVersion(info: ReadonlyMap<string, string>): string {
  const product = ['Valkey', 'Dragonfly'].find((name) => info.has(`${name.toLowerCase()}_version`))
  return product
    ? `${info.get(`${product.toLowerCase()}_version`)} (${product})`
    : (info.get('redis_version') ?? 'unknown')
}

/** Whether every acknowledged write is on disk. With `everysec`, a crash can lose acknowledged writes. */
function isDurable({ info, config }: ServerFacts): boolean {
  return (
    info.get('aof_enabled') === '1' &&
    config?.get('appendonly') === 'yes' &&
    config.get('appendfsync') === 'always' &&
    config.get('no-appendfsync-on-rewrite') === 'no'
  )
}

/** Whether the server is known not to be durable. With AOF enabled and CONFIG forbidden, that is unknown. */
const isKnownVolatile = (facts: ServerFacts): boolean =>
  !isDurable(facts) && (facts.config !== null || facts.info.get('aof_enabled') !== '1')

/**
 * Names only a setting that is at fault, so that nobody is sent to change one that is right. It never names
 * `appendonly`, because a server that gets this setting from its configuration file restarts without its data.
 */
function describeLossRisk({ inCluster, info, config }: ServerFacts, durable: boolean): string {
  if (inCluster) return 'a Cluster master'
  if (durable) return 'its first start with durable data'
  if (info.get('aof_enabled') !== '1') return 'not durable'
  if (config === null) return 'CONFIG GET is not permitted'
  const name = config.get('appendfsync') === 'always' ? 'no-appendfsync-on-rewrite' : 'appendfsync'
  return `${name} ${config.get(name)}`
}

function parseInfo(text: string): Map<string, string> {
  return new Map(
    text.split(/\r?\n/).flatMap((line) => {
      const colon = line.indexOf(':')
      return colon > 0 && !line.startsWith('#') ? [[line.slice(0, colon), line.slice(colon + 1)] as const] : []
    }),
  )
}

/** Ignores a persistence marker that is not a run ID. Such a value is neither trusted nor overwritten. */
const runIdOrNull = (text: string | null): string | null => (text !== null && RUN_ID.test(text) ? text : null)

const textOrNull = (reply: unknown): string | null => (reply === null ? null : replyToText(reply))

function parsePairs(reply: unknown): Map<string, string> {
  const flat = replyToList(reply).map(replyToText)
  return new Map(flat.flatMap((name, i) => (i % 2 === 0 ? [[name, flat[i + 1] ?? ''] as const] : [])))
}

/** Returns `null` if the server rejected a command. Rethrows network errors and temporary failures. */
function ignoreRejection(error: unknown): null {
  if (serverErrorCode(error) === null || serverErrorCode(error) === 'LOADING' || serverErrorCode(error) === 'BUSY')
    throw error
  return null
}

interface ServerFacts extends UptimeReading {
  readonly location: string
  readonly info: ReadonlyMap<string, string>
  /** The server's reason for rejecting INFO, if it did. */
  readonly infoError: string | null
  readonly runId: string | null
  /** `null` if CONFIG is forbidden. */
  readonly config: ReadonlyMap<string, string> | null
  /** The value of `min-replicas-to-write`, or `null` if CONFIG is forbidden. */
  readonly minReplicas: number | null
  readonly serverTimeMs: number
  readonly clockOffsetUs: number
  readonly inCluster: boolean
  /** The persistence marker: the ID of the run since which the server has been durable. */
  readonly durableSince: string | null
  /** Whether the fence counter and a persistence marker from an earlier run both exist. */
  readonly survived: boolean
}

function describePersistence({ info, config }: ServerFacts): string {
  if (info.get('aof_enabled') !== '1') return 'the server is not durable'
  if (config === null) return 'the persistence settings are unknown (CONFIG GET is not permitted)'
  return (
    `the AOF can lose recent writes (appendfsync ${config.get('appendfsync')}, ` +
    `no-appendfsync-on-rewrite ${config.get('no-appendfsync-on-rewrite')})`
  )
}

function collectFindings(
  facts: ServerFacts,
  durable: boolean,
  settings: Settings,
  { readyAt, why }: GracePeriod,
  unsafeError: StoreUnsafeError | null,
): Finding[] {
  const { clock } = settings.environment
  const { info, location, clockSkewMs, config } = facts
  const findings: Finding[] = []
  const add = (level: Finding['level'], message: string) => findings.push({ level, message: `${location}: ${message}` })
  // The other obstacles depend on the client's options, which a viewer need not share with the application.
  if (unsafeError)
    findings.push({ level: 'unsafe', message: unsafeError.message, ...(isReplica(facts) && { isIncident: true }) })
  const full = describeFullMemory(info)
  if (full) findings.push({ level: 'warning', isIncident: true, message: `${location}: ${full}` })
  if (!settings.serverChecks)
    add(
      'warning',
      `${noServerChecksName()} is set: restart and eviction detection are off, so a key can have two holders ` +
        'after the server loses data; use the fencing token to protect writes',
    )
  else if (!durable)
    add(
      'info',
      `${config === null ? 'CONFIG GET is not permitted, so persistence is unknown' : describePersistence(facts)}; ` +
        `the restart grace period is ${formatMs(gracePeriodMs(settings))}. ` +
        'Before you change its persistence, read docs/stores/redis.md#restart-grace-period',
    )
  if (settings.trustRestart)
    add('warning', `${optionName('trustRestart')} is set: a key can have two holders after a restart that loses data`)
  else if (readyAt > clock.now())
    findings.push(graceFinding(location, readyAt - clock.now(), withGraceAdvice(why(clock.now()))))
  for (const { level, message } of evictionFindings(info, settings)) add(level, message)
  if (Math.abs(clockSkewMs) > MAX_CLOCK_SKEW_MS)
    add(
      'warning',
      `the server and local clocks are ${formatMs(Math.abs(clockSkewMs))} apart; synchronize them with NTP`,
    )
  for (const message of replicaWarnings(facts, settings)) add('warning', message)
  return findings
}

/** Use hovers around the limit, because the server frees the buffers of each command that it has refused. */
const FULL_MEMORY_SHARE = 0.99

/** A server that evicts keys is meant to run at its limit. */
function describeFullMemory(info: ReadonlyMap<string, string>): string | null {
  const limit = Number(info.get('maxmemory'))
  const used = Number(info.get('used_memory')) - Number(info.get('mem_not_counted_for_evict') ?? 0)
  if (!(limit > 0 && used >= limit * FULL_MEMORY_SHARE) || info.get('maxmemory_policy') !== 'noeviction') return null
  return (
    `the server is out of memory or within 1% of it (INFO: maxmemory:${limit}), and grants no lease while ` +
    'it is full; free memory or raise maxmemory'
  )
}

/** A promoted replica has one replica fewer than its master had, until that master returns. */
function replicaWarnings({ info, minReplicas }: ServerFacts, { waitReplicas }: Settings): string[] {
  const replicas = Number(info.get('connected_slaves') ?? 0)
  const warnings: string[] = []
  const check = (required: number, setting: string) => {
    if (replicas < required)
      warnings.push(`no leases can be granted: ${setting}, but the number of connected replicas is ${replicas}`)
    else if (replicas === required && required > 0)
      warnings.push(
        `no leases can be granted after a failover: ${setting}, and the new master would have ${replicas - 1} ` +
          `of the ${replicas} connected replicas. Add a replica`,
      )
  }
  check(waitReplicas, `${optionName('waitReplicas')} is ${waitReplicas}`)
  // INFO has this field only while the setting is in effect.
  if (info.has('min_slaves_good_slaves') && info.get('role') === 'master')
    check(minReplicas ?? 1, `min-replicas-to-write is ${minReplicas ?? 'at least 1'}`)
  if (replicas > 0)
    warnings.push('the server has replicas, and a failover can lose leases; use the fencing token to protect writes')
  if (replicas > 0 && waitReplicas === 0 && info.get('cluster_enabled') !== '1')
    warnings.push(
      'if the master is cut off and replaced, a key can have two holders for as long as clients reach it, unless ' +
        `they connect through Sentinel. Use two replicas, and set ${optionName('waitReplicas')} to 1`,
    )
  return warnings
}
