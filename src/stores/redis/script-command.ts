/** Builds the EVAL or EVALSHA command for a batch. The layout is described in `lua/scripts.ts`. */
import type { Connection } from './connection.js'
import { encodeOwner, isSharded, type KeySpace } from './keys.js'
import { CLOCK_DIGITS, RISING } from './lua/acquire.js'
import { checksRecord, type RestartCheck } from './lua/restart-checks.js'
import { type BuiltScript, buildScript, SCRIPTS, type ScriptName } from './lua/scripts.js'
import { type Operation, ownerOf, type Request, type Transmission } from './operations.js'
import type { Settings } from './options.js'
import { gracePeriodMs } from './restart-grace.js'

/** Scripts contain the `run_id` of the server, so each connection has its own. */
const built = new WeakMap<Connection, Map<ScriptName, BuiltScript>>()

export function scriptFor(connection: Connection, name: ScriptName, keys: KeySpace, settings: Settings): BuiltScript {
  const check = restartCheckFor(connection, name, settings)
  const scripts = built.get(connection) ?? new Map<ScriptName, BuiltScript>()
  const known = scripts.get(name)
  if (known?.check === check) return known
  const script = buildScript(
    name,
    check,
    connection.server.runId ?? '',
    isSharded(keys.counter.value),
    gracePeriodMs(settings),
    settings.trustRestart,
  )
  built.set(connection, scripts.set(name, script))
  return script
}

function restartCheckFor(connection: Connection, name: ScriptName, settings: Settings): RestartCheck {
  if (!settings.serverChecks || SCRIPTS[name].isPlain) return 'none'
  const hasGracePeriod = (SCRIPTS[name].createsHolder || name === 'touch') && !settings.trustRestart
  if (connection.scriptsSeeRunId) return hasGracePeriod && settings.isClusterInQuorum ? 'both' : 'run-id'
  return hasGracePeriod ? 'record' : 'none'
}

export function buildCommand(
  operation: Operation,
  requests: readonly Request[],
  { connection, channel, sentAt, script, sendsSource }: Transmission,
  keys: KeySpace,
): string[] {
  const { secondKey, usesCounter, isPlain } = SCRIPTS[operation.script]
  const usesRecord = checksRecord(script.check)
  const { checksPromotion } = script
  const recordsWait = checksPromotion && operation.script === 'acquire'
  const sharedKeyCount =
    (usesCounter ? 1 : 0) + (usesRecord ? 1 : 0) + (checksPromotion ? 1 : 0) + (recordsWait ? 1 : 0)
  const keyCount = requests.length * (secondKey ? 2 : 1) + sharedKeyCount
  // Growing the array would allocate it three times over.
  const command = new Array<string>(3 + keyCount + requests.length + (checksPromotion ? 7 : 5))
  let count = 0
  command[count++] = sendsSource ? 'EVAL' : 'EVALSHA'
  command[count++] = sendsSource ? script.text : script.sha
  command[count++] = String(keyCount)
  for (const { path } of requests) command[count++] = isPlain ? path : keys.prefixes.lease + path
  if (secondKey) for (const { path } of requests) command[count++] = keys.prefixes[secondKey] + path
  if (usesCounter) command[count++] = keys.counter.value
  if (recordsWait) command[count++] = keys.longestWait
  if (checksPromotion) command[count++] = keys.promotion
  if (usesRecord) command[count++] = keys.incarnation
  for (const request of requests) command[count++] = encodeOwner(ownerOf(request))
  command[count++] = encodeFences(operation, requests)
  command[count++] = encodeParameters(operation, requests)
  command[count++] = channel
  command[count++] = operation.script === 'acquire' ? String(Math.ceil(sentAt * 1000 + connection.clockOffsetUs)) : '-'
  command[count++] = connection.marker
  if (checksPromotion) {
    command[count++] = connection.promotion.skipUntil(sentAt, connection.clockOffsetUs)
    command[count] = connection.promotion.seen
  }
  return command
}

const [LOWEST_TIME, HIGHEST_TIME] = [10n ** BigInt(CLOCK_DIGITS - 1), 10n ** BigInt(CLOCK_DIGITS) - 1n]

/** Whether the floors look like the tokens that a quorum proposes. */
function areRisingTimes(requests: readonly Request[], floorOf: (input: unknown) => bigint): boolean {
  let previous = LOWEST_TIME
  for (const { input } of requests) {
    if (floorOf(input) < previous) return false
    previous = floorOf(input)
  }
  return previous <= HIGHEST_TIME
}

function encodeFences({ script, fenceOf }: Operation, requests: readonly Request[]): string {
  if (!fenceOf) return ''
  if (script === 'acquire' && areRisingTimes(requests, fenceOf))
    return `${requests.map(({ input }) => fenceOf(input)).join('\n')}\n${RISING}`
  const first = fenceOf(requests[0]?.input)
  const allEqual = requests.every(({ input }) => fenceOf(input) === first)
  return allEqual ? `${first}` : requests.map(({ input }) => fenceOf(input)).join('\n')
}

function encodeParameters({ encode, isSame }: Operation, requests: readonly Request[]): string {
  const first = requests[0]?.input
  const allEqual = isSame && requests.every(({ input }) => isSame(input, first))
  return allEqual ? encode(first) : requests.map(({ input }) => encode(input)).join('\n')
}
