/** Formats lease information as tables, messages and JSON. The owner token is never included. */
import { hostname } from 'node:os'
import { DEFAULTS } from '../../core/options.js'
import { type Entry, type KeyState, withoutRepeatedSlots } from '../../display/read-write.js'
import { fullTime, isoTime, localTime } from '../../display/wall-time.js'
import { SLOTS } from '../../patterns/shared-keys.js'
import { systemEnvironment } from '../../runtime/environment.js'
import type { Holding, Store } from '../../store.js'
import { formatDuration } from '../../util/format-duration.js'
import { forceRevokeAdvice, revokeAdvice, suggestCommand, type Target } from '../stores/target.js'
import { type Column, formatFields, table } from './layout.js'

const COLUMNS: readonly Column[] = [
  { head: 'KEY', flexible: true },
  { head: 'FENCE', dropOrder: 2 },
  { head: 'STATE' },
  { head: 'HOLDER', flexible: true },
  { head: 'HELD FOR' },
  { head: 'TTL LEFT', dropOrder: 3 },
  { head: 'WAITING', dropOrder: 1 },
]

export const formatHoldingTable = (holdings: readonly Entry[], width: number | null = null): string =>
  table(COLUMNS, withoutRepeatedSlots(holdings).map(holdingRow), width)

/** Returns `null` for 0, which means that the fencing token is disabled or unknown. */
const formatFence = (fence: bigint): string | null => (fence === 0n ? null : String(fence))

/** For sentences and `show`. A table cell has only the number, because scripts split rows at spaces. */
const describeFence = ({ fence, fenceIsEstimate }: Holding): string | null =>
  fenceIsEstimate && fence !== 0n ? `${fence} (estimate)` : formatFence(fence)

/** No holder ever sees the fencing token of a slot. */
const fenceOf = ({ fence, slotOf }: Entry): string | null => (slotOf === undefined ? formatFence(fence) : null)

const durationCell = (ms: number | undefined): string => (ms === undefined ? '-' : formatDuration(ms))

function holdingRow(holding: Entry): string[] {
  const { key, slotOf, mode, state, label, heldForMs, remainingMs, waiters } = holding
  const waiting = waiters === undefined ? 'unknown' : String(waiters.length)
  return [
    slotOf ?? key,
    fenceOf(holding) ?? '-',
    mode === undefined ? state : state === 'held' ? mode : `${mode}, ${state}`,
    label ?? '-',
    durationCell(heldForMs),
    durationCell(remainingMs),
    waiting,
  ]
}

/**
 * Converts a lease to its JSON form. Fields are copied by name, so that extra fields from a store cannot leak. The
 * fencing token is a string, because JSON parsers round large integers. `wall` is the wall-clock time of the store's
 * response.
 */
export function holdingToJson(holding: Entry, wall: number): Record<string, unknown> {
  const { namespace, key, fence, state, label, heldForMs, remainingMs, waiters, mode, slotOf } = holding
  return {
    namespace,
    key,
    fence: formatFence(fence),
    fenceIsEstimate: holding.fenceIsEstimate,
    isForeign: holding.isForeign,
    state,
    label,
    heldForMs: roundMs(heldForMs),
    since: heldForMs === undefined ? undefined : isoTime(wall - heldForMs),
    remainingMs: roundMs(remainingMs),
    waiters,
    mode,
    slotOf,
  }
}

/** Converts the result of `show`. A key that only readers hold has no fencing token or label of its own. */
export function keyStateToJson(
  { holding, readers, leftovers }: KeyState,
  wall: number,
): Record<string, unknown> | null {
  const first = readers[0] ?? leftovers?.[0]
  if (!first) return holding && holdingToJson(holding, wall)
  const { namespace, slotOf: key, mode } = first
  const own = holding ? holdingToJson(holding, wall) : { namespace, key, fence: null, state: 'held', mode }
  return {
    ...own,
    ...(readers.length > 0 && { readers: readers.map((reader) => holdingToJson(reader, wall)) }),
    ...(leftovers && { leftoverSlots: leftovers.length }),
  }
}

const roundMs = (ms: number | undefined): number | undefined => (ms === undefined ? undefined : Math.round(ms))

/** Returns the fields that `--watch` compares. Durations are excluded, because they change on every poll. */
export const holdingIdentity = ({ key, fence, state, label, waiters, mode }: Entry): unknown => [
  key,
  String(fence),
  state,
  label,
  waiters,
  mode,
]

const STATES = {
  held: 'held',
  revoked: 'revoked: the holder is notified and cannot renew',
  kept: 'released, but still locked by --min-hold or --lock-delay',
}

const MODES = { read: 'for reading', write: 'for writing', 'write-pending': 'by a writer that waits for the readers' }

/** Completes a sentence such as "it is locked by". */
export function describeLeftovers(slots: readonly Entry[]): string {
  const remainingMs = Math.max(...slots.map(({ remainingMs = 0 }) => remainingMs))
  const left = remainingMs > 0 ? `, free in ${formatDuration(remainingMs)} unless renewed` : ''
  return `${slots.length} of the ${SLOTS} slots, held by a writer that has lost the key${left}`
}

/** Without a token, the store knows only the holder's connection, and so cannot tell a reader from a writer. */
export const mayBeWriters = (readers: readonly Entry[]): boolean =>
  readers.some(({ fence, heldForMs }) => fence === 0n && heldForMs === undefined)

function describeState({ holding, readers, leftovers }: KeyState): string {
  if (!holding && leftovers) return 'locked by an earlier writer'
  if (!holding && mayBeWriters(readers)) return `held ${MODES.read}, or by a writer that has lost the key`
  if (!holding) return readers.length > 0 ? `held ${MODES.read}` : 'free'
  return holding.state === 'held' && holding.mode ? `held ${MODES[holding.mode]}` : STATES[holding.state]
}

function describeReader({ key, label = 'unknown', state, heldForMs }: Entry): string {
  const heldFor = heldForMs === undefined ? '' : ` for ${formatDuration(heldForMs)}`
  return `${label}${heldFor}, in the slot ${key}${state === 'held' ? '' : ` (${state})`}`
}

/** Formats the output of `holdfast show`, one field per line. */
export function formatHoldingDetails(
  key: string,
  state: KeyState,
  target: Target,
  store: Store,
  wall: number,
  lastRun?: string,
): string {
  const { holding, readers, leftovers } = state
  const { label, heldForMs, remainingMs, waiters } = holding ?? {}
  // A host-local store reports the hold time only if the holder shares this host's clock.
  const isLocal = store.traits.scope === 'host' && heldForMs !== undefined
  const fields: [string, string | undefined][] = [
    ['key', key],
    ['state', describeState(state)],
    ['holder', label],
    ['host', isLocal ? `${hostname()} (this host)` : undefined],
    ['held for', heldForMs === undefined ? undefined : formatDuration(heldForMs)],
    ['since', heldForMs === undefined ? undefined : fullTime(wall - heldForMs)],
    ['ttl left', remainingMs === undefined ? undefined : formatDuration(remainingMs)],
    ['fence', (holding && describeFence(holding)) ?? undefined],
    ['waiting', waiters ? waiters.join(', ') || 'none' : holding ? 'unknown' : undefined],
    ...readers.map((reader): [string, string] => ['reader', describeReader(reader)]),
    ['left over', leftovers && describeLeftovers(leftovers)],
    ['last run', lastRun],
    ['store', target.location],
    ['namespace', target.namespace ?? DEFAULTS.namespace],
    ['next', adviceFor(key, state, target)],
  ]
  return formatFields(fields)
}

function adviceFor(key: string, { holding, readers, leftovers }: KeyState, target: Target): string {
  if (leftovers) return forceRevokeAdvice(target, key)
  if (holding) return nextStep(holding, target)
  return readers[0] ? readerAdvice(readers[0], target) : acquireAdvice(key, target)
}

export const acquireAdvice = (key: string, target: Target): string =>
  `to acquire it: ${suggestCommand(target, 'run', key)} -- command`

export const readerAdvice = ({ key }: Entry, target: Target): string =>
  `to end a read lease, revoke its slot: ${suggestCommand(target, 'revoke', key)}`

function nextStep({ key, state, remainingMs, isForeign }: Holding, target: Target): string {
  const force = forceRevokeAdvice(target, key)
  const left = remainingMs === undefined ? 'at the end of its TTL' : `in ${formatDuration(remainingMs)}`
  if (isForeign) return `wait until that client releases the key, or ${force}`
  if (state === 'revoked') return `wait until the lease is released or expires ${left}, or ${force}`
  if (state === 'kept') return `wait until the key becomes free ${left}, or ${force}`
  return `to ${revokeAdvice(target, key)}`
}

/**
 * Describes a lease in one line, such as
 * `"k" is held by web-1:4711 for 12s (fence 1790…), since 05:06:07, free in 8.2s unless it is renewed`.
 */
export function describeHolding(holding: Holding, wallMs = systemEnvironment().clock.wall()): string {
  const { key, fence, state, label, heldForMs, remainingMs } = holding
  const by = label === undefined ? '' : ` by ${label}`
  const name = JSON.stringify(key)
  const left = remainingMs === undefined ? null : formatDuration(remainingMs)
  if (state === 'kept') {
    const until = left === null ? '' : `, free in ${left}`
    const token = describeFence(holding) ?? fence
    return `${name} was released${by} but is still locked (--min-hold or --lock-delay; fence ${token})${until}`
  }
  const heldFor = heldForMs === undefined ? '' : ` for ${formatDuration(heldForMs)}`
  const since = heldForMs === undefined ? '' : `, since ${localTime(wallMs - heldForMs, wallMs)}`
  const revoked = state === 'revoked' ? ', revoked' : ''
  const until = left === null ? '' : `, free in ${left}${revoked ? ' at the latest' : ' unless it is renewed'}`
  const text = describeFence(holding)
  return `${name} is held${by}${heldFor}${text === null ? '' : ` (fence ${text})`}${since}${revoked}${until}`
}
