/** A forced revocation of a writer's key leaves the lock taken unless it also frees the writer's slots. */

import type { PatternHost } from '../../core/host.js'
import type { Holding, RevokeOutcome } from '../../store.js'
import { optionName } from '../../util/message-style.js'
import { shortMessage } from '../../util/short-form.js'
import * as check from '../../util/validate.js'
import { parseSlotKey, slotKeys, WRITER_SLOT } from '../shared-keys.js'

/** Some stores revoke one key after another, so that the last of 64 calls would time out. */
const BATCH = 8
const NOT_FREED = "a server or the writer's process did not respond"

export interface Revoker {
  freeKey(): Promise<RevokeOutcome>
  /** Absent if the store cannot free one grant without the risk of freeing the next. */
  readonly freeGrant: ((slot: Holding) => Promise<RevokeOutcome>) | undefined
  /** Set if `freeKey` frees only the lease with this token. */
  readonly fence?: bigint
}

export function checkRevokedFence(fence: unknown, force: boolean): void {
  check.fence('fence', fence, 2n ** 63n - 1n)
  if (fence === 0n) throw new RangeError(`${optionName('fence')} is 0, which stands for any lease without a token`)
  if (!force) throw new TypeError(`${optionName('fence')} requires ${optionName('force')}`)
}

/**
 * Frees the key, and then the slots that writers held before that. None of those writers can still have the key. Each
 * slot is freed by its fencing token, because it may have passed to a reader or a later writer meanwhile.
 */
export async function revokeByForce(host: PatternHost, key: string, revoker: Revoker): Promise<RevokeOutcome> {
  const found = await inspectSlots(host, key).catch((error: unknown) => ({ error }))
  const foundAt = host.settings.environment.clock.now()
  const outcome = await revoker.freeKey()
  if (revoker.fence !== undefined && outcome.kind !== 'freed') {
    if (outcome.kind === 'absent') await warnOfEstimate(host, key, revoker.fence)
    else warnOfUnknownToken(host, key)
    // The slots may belong to a writer that still has the key.
    return outcome
  }
  const warn = (reason: string) =>
    host.settings.warn(
      'HOLDFAST_WRITER_SLOTS',
      `The forced revocation of ${JSON.stringify(key)} may have left slots of a writer, because ${reason}. ` +
        'A read-write lock on this key stays taken until they are released or expire; "holdfast show" reports them.',
      key,
    )
  if ('error' in found) {
    warn(`it could not look for any: ${shortMessage(found.error)}`)
    return outcome
  }
  // A lease without a token is known only by its connection, whose name need not be the label of that lease.
  const unknown = found.filter(({ fence }) => fence === 0n)
  const slots = found.filter(({ fence, label }) => fence !== 0n && label === WRITER_SLOT)
  const { freeGrant } = revoker
  const outcomes: RevokeOutcome[] = []
  while (freeGrant && outcomes.length < slots.length)
    outcomes.push(...(await Promise.all(slots.slice(outcomes.length, outcomes.length + BATCH).map(freeGrant))))
  const anyRemains = async (some: readonly Holding[]) =>
    (await Promise.all(some.map((slot) => mayRemain(host, slot, foundAt).catch(() => true)))).includes(true)
  if (await anyRemains(unknown)) warn('the store cannot tell them from those of readers')
  else if (await anyRemains(slots.filter((_, index) => outcomes[index]?.kind !== 'freed')))
    warn(freeGrant ? NOT_FREED : `${host.storeName} has no revokeGrant()`)
  return outcomes.some(({ kind }) => kind === 'freed') ? { ...outcome, kind: 'freed' } : outcome
}

/** Inspects a slot again. Returns false if it is free, or has certainly changed hands since `foundAt`. */
async function mayRemain(host: PatternHost, slot: Holding, foundAt: number): Promise<boolean> {
  const elapsedMs = host.settings.environment.clock.now() - foundAt
  const current = await host.inspect(slot.key)
  if (!current) return false
  if (slot.fence === 0n) return current.label === slot.label
  if (current.fence === slot.fence || current.fence === 0n) return true
  const isEstimate = slot.fenceIsEstimate ?? current.fenceIsEstimate ?? false
  return isEstimate && current.label === slot.label && (current.heldForMs ?? elapsedMs) >= elapsedMs
}

function warnOfUnknownToken(host: PatternHost, key: string): void {
  const message =
    `${JSON.stringify(key)} may still be held, because ${host.storeName} could not compare its fencing token. ` +
    `To free the key whoever holds it, leave out ${optionName('fence')}.`
  host.settings.warn('HOLDFAST_NOT_REVOKED', message, 'unknown token')
}

async function warnOfEstimate(host: PatternHost, key: string, fence: bigint): Promise<void> {
  const holding = await host.inspect(key).catch(() => null)
  if (!holding?.fenceIsEstimate) return
  const message =
    `${JSON.stringify(key)} was not revoked, because ${host.storeName} estimates its fencing token as ` +
    `${holding.fence}, not ${fence}. It may be the same lease: inspect the key, and name the token that is shown.`
  host.settings.warn('HOLDFAST_NOT_REVOKED', message)
}

async function inspectSlots(host: PatternHost, key: string): Promise<Holding[]> {
  if (parseSlotKey(key) !== null) return []
  const [first, ...others] = slotKeys(key)
  // One goes first, so that a store that fails is not sent 64 requests.
  const slots = [await host.inspect(first as string), ...(await Promise.all(others.map((slot) => host.inspect(slot))))]
  return slots.filter((slot) => slot !== null)
}
