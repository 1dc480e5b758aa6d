/** Inspects the server on each new connection: its role, eviction policy, persistence and restart grace period. */
import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { Finding } from '../../store.js'
import { formatMs, optionMs, optionName } from '../../util/message-style.js'
import { isCrossSlot, redactedMessage, replyToList, replyToText, serverErrorCode } from './errors.js'
import { evictionFindings, monitorsEviction, warnAboutEviction } from './eviction.js'
import type { Counter } from './keys.js'
import {
  describeObstacles,
  findObstacles,
  hiddenRunIdObstacle,
  noServerChecksName,
  shardsObstacle,
} from './obstacles.js'
import type { Settings } from './options.js'

/** Information about one server process. A restart changes `runId`. */
export interface ServerInfo {
  /** `null` if the server hides it, which requires `serverChecks: false`. */
  readonly runId: string | null
  readonly version: string
  readonly isClusterNode: boolean
  readonly monitorsEviction: boolean
  /** Set if the server's configuration makes it unsafe to grant leases. */
  readonly unsafeError: StoreUnsafeError | null
  /** The end of the restart grace period on the local monotonic clock. `why` explains the wait. */
  readonly readyAt: number
  readonly why: string
  /** Whether leases and the fence counter survive a server crash. */
  readonly durable: boolean
  /** Server time minus local monotonic time, in µs. It is too large by at most one round trip. */
  readonly clockOffsetUs: number
  readonly serverTimeMs: number
  readonly findings: readonly Finding[]
}

type SendCommand = (...args: string[]) => Promise<unknown>

/** Redis reports uptime as a difference of whole seconds, so it can be too high by this much. */
const UPTIME_RESOLUTION_MS = 1_000
/** Uptime comes from the server's wall clock, and is ignored if that differs from the local one by more than this. */
const MAX_CLOCK_SKEW_MS = 5_000

const UPTIME_TOLERANCE_MS = 2_000
const MAX_TRACKED_RUN_IDS = 16
const RUN_ID = /^[0-9a-f]+$/
const NO_GRACE_PERIOD = { readyAt: Number.NEGATIVE_INFINITY, why: '' }

export const gracePeriodMs = ({ maxTtlMs }: Pick<Settings, 'maxTtlMs'>): number => maxTtlMs + UPTIME_RESOLUTION_MS

interface Observation {
  readonly at: number
  readonly uptimeMs: number
}

/** Records when each `run_id` was first seen, which gives a lower bound on uptime without the server's clock. */
export class FirstSeen {
  readonly #seen = new Map<string, Observation>()

  first(runId: string, now: Observation): Observation {
    const known = this.#seen.get(runId)
    if (known) return known
    if (this.#seen.size >= MAX_TRACKED_RUN_IDS) this.#seen.delete(this.#seen.keys().next().value as string)
    this.#seen.set(runId, now)
    return now
  }
}

export async function inspectServer(
  send: SendCommand,
  location: string,
  counter: Counter | null,
  settings: Settings,
  firstSeen: FirstSeen,
): Promise<ServerInfo> {
  const { clock } = settings.environment
  const sentAt = clock.now()
  // One round trip. Providers often forbid CONFIG, and the scripts report a counter of the wrong type, so neither
  // failure is an error here.
  const [{ info, infoError }, timeReply, config, value, durableSince] = await Promise.all([
    readInfo(send),
    send('TIME').then(replyToList),
    send('CONFIG', 'GET', '*append*').then(parsePairs, ignoreRejection),
    counter && send('GET', counter.value).then(textOrNull, ignoreRejection),
    counter && send('GET', counter.durableSince).then(textOrNull, ignoreRejection).then(runIdOrNull),
  ])
  // Attribute the uptime to the time of the reply. Using the send time would overestimate the server's age and end the
  // grace period too early.
  const receivedAt = clock.now()
  const runId = runIdOrNull(info.get('run_id') ?? null)
  if (info.get('loading') === '1')
    throw new StoreError(`${location}: the server is still loading its data; retry later`, 'none')

  const timeUs = Number(replyToText(timeReply[0])) * 1e6 + Number(replyToText(timeReply[1]))
  const facts: ServerFacts = {
    location,
    info,
    config,
    receivedAt,
    serverTimeMs: timeUs / 1000,
    clockSkewMs: timeUs / 1000 - settings.environment.clock.wall(),
    uptimeMs: Number(info.get('uptime_in_seconds') ?? -1) * 1000,
    inCluster: counter === null,
    survived: value !== null && durableSince !== null && durableSince !== runId,
  }
  const durable = settings.serverChecks && isDurable(facts)
  // Maintain the persistence marker. After a restart, CONFIG cannot show whether the previous run was durable.
  if (counter && runId !== null && durable && durableSince === null)
    await send('SET', counter.durableSince, runId, 'NX').catch(ignoreRejection)
  if (counter && runId !== null && isKnownVolatile(facts) && durableSince !== null)
    await send('DEL', counter.durableSince).catch(ignoreRejection)
  const { readyAt, why } =
    runId === null || !settings.serverChecks
      ? NO_GRACE_PERIOD
      : computeGracePeriod(
          facts,
          durable,
          settings,
          firstSeen.first(runId, { at: receivedAt, uptimeMs: facts.uptimeMs }),
        )

  const isClusterNode = info.has('cluster_enabled') ? info.get('cluster_enabled') === '1' : facts.inCluster
  const lacksRunId = runId === null && settings.serverChecks
  const obstacles = findObstacles(info, facts.inCluster, settings)
  if (lacksRunId) obstacles.unshift(hiddenRunIdObstacle(infoError))
  // If nothing else stops or delays the first script, that script finds out about shards without an extra round trip.
  const isBlocked = obstacles.length > 0 || readyAt > receivedAt
  if (isBlocked && counter && !settings.hashTag && !isClusterNode && (await hasShards(send, counter)))
    obstacles.push(shardsObstacle())
  if (lacksRunId) throw new StoreError(`${location}: the server ${describeObstacles(obstacles)}`, 'none')
  const unsafeError = obstacles.length > 0 ? new StoreUnsafeError(`${location} ${describeObstacles(obstacles)}`) : null
  warnAboutEviction(info, location, settings)
  return {
    runId,
    version: describeVersion(info),
    isClusterNode,
    monitorsEviction: monitorsEviction(info, settings),
    unsafeError,
    readyAt,
    why,
    durable,
    clockOffsetUs: timeUs - sentAt * 1000,
    serverTimeMs: facts.serverTimeMs,
    findings: collectFindings(facts, durable, settings, readyAt, unsafeError),
  }
}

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

/** Explains a grace period that the incarnation record imposes; see `lua/restart-checks.ts`. */
export const describeRecordedRestart = ({ maxTtlMs }: Settings): string =>
  'restart grace period: this is the first use of the server since it started, failed over or lost its data, and ' +
  'scripts cannot read its uptime. Leases are granted once all earlier ones have expired ' +
  `(${optionName('maxTtlMs')} ${optionMs(maxTtlMs)}). To avoid this wait, use ${optionName('trustRestart')} ` +
  `(development only). If the wait keeps starting over, this server needs ${noServerChecksName()}`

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
 * Computes the restart grace period: a server that may have lost leases grants none until all of them have expired. See
 * "Performance, crash recovery and fsync" in "Distributed Locks" on redis.io.
 */
function computeGracePeriod(
  facts: ServerFacts,
  durable: boolean,
  { maxTtlMs, trustRestart }: Settings,
  first: Observation,
) {
  const graceMs = gracePeriodMs({ maxTtlMs })
  const observedEndAt = first.at + graceMs
  if (trustRestart || (durable && facts.survived)) return NO_GRACE_PERIOD

  const { uptimeMs, clockSkewMs, receivedAt } = facts
  const uptimeJumped = Math.abs(uptimeMs - first.uptimeMs - (receivedAt - first.at)) > UPTIME_TOLERANCE_MS
  const clockProblem =
    uptimeMs < 0 || uptimeJumped
      ? 'its clock jumped'
      : Math.abs(clockSkewMs) > MAX_CLOCK_SKEW_MS
        ? `its clock is ${Math.round(Math.abs(clockSkewMs) / 1000)} s ` +
          `${clockSkewMs < 0 ? 'behind' : 'ahead of'} this host's`
        : null
  const readyAt = clockProblem === null ? Math.min(observedEndAt, receivedAt + graceMs - uptimeMs) : observedEndAt
  const cause = durable
    ? facts.inCluster
      ? 'a cluster failover may have lost leases'
      : 'no persistence marker from a previous run was found'
    : describePersistence(facts)
  const age =
    clockProblem === null
      ? `the server started ${Math.round(uptimeMs / 1000)} s ago`
      : `the server's uptime is unreliable (${clockProblem})`
  const why =
    `restart grace period: ${age}, and ${cause}. Leases are granted once all earlier ones have expired ` +
    `(${optionName('maxTtlMs')} ${optionMs(maxTtlMs)}). To avoid this wait, ` +
    (facts.inCluster ? '' : 'configure appendonly yes and appendfsync always before the next restart, or ') +
    `use ${optionName('trustRestart')} (development only)`
  return { readyAt, why }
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

interface ServerFacts {
  readonly location: string
  readonly info: ReadonlyMap<string, string>
  /** `null` if CONFIG is forbidden. */
  readonly config: ReadonlyMap<string, string> | null
  readonly receivedAt: number
  readonly serverTimeMs: number
  /** The server's wall clock minus the local wall clock. */
  readonly clockSkewMs: number
  readonly uptimeMs: number
  readonly inCluster: boolean
  /** Whether the fence counter and a persistence marker from an earlier run both exist. */
  readonly survived: boolean
}

function describePersistence({ info, config }: ServerFacts): string {
  if (info.get('aof_enabled') !== '1') return 'AOF persistence is disabled (appendonly no)'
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
  readyAt: number,
  unsafeError: StoreUnsafeError | null,
): Finding[] {
  const { clock } = settings.environment
  const { info, location, clockSkewMs, config } = facts
  const findings: Finding[] = []
  const add = (level: Finding['level'], message: string) => findings.push({ level, message: `${location}: ${message}` })
  if (unsafeError) findings.push({ level: 'unsafe', message: unsafeError.message })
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
        `the restart grace period is ${formatMs(gracePeriodMs(settings))}`,
    )
  if (settings.trustRestart)
    add('warning', `${optionName('trustRestart')} is set: a key can have two holders after a restart that loses data`)
  else if (readyAt > clock.now())
    add('warning', `restart grace period: not ready for another ${formatMs(Math.ceil(readyAt - clock.now()))}`)
  for (const { level, message } of evictionFindings(info, settings)) add(level, message)
  if (Math.abs(clockSkewMs) > MAX_CLOCK_SKEW_MS)
    add(
      'warning',
      `the server and local clocks are ${formatMs(Math.abs(clockSkewMs))} apart; synchronize them with NTP`,
    )
  const replicas = Number(info.get('connected_slaves') ?? 0)
  if (replicas < settings.waitReplicas)
    add(
      'warning',
      `no leases can be granted: ${optionName('waitReplicas')} is ${settings.waitReplicas}, ` +
        `but the number of connected replicas is ${replicas}`,
    )
  if (replicas > 0)
    add('warning', 'the server has replicas, and a failover can lose leases; use the fencing token to protect writes')
  return findings
}
