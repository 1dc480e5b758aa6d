import type { Refusal } from '../../core/acquisition.js'
import { type Collection, collect } from '../collection.js'
import { acquirePart, type CompositeCall, type CompositeResult } from '../composite-call.js'
import { ownParts } from '../composite-lease.js'
import { PASSING_READER, slotKeys, WRITER_SLOT } from '../shared-keys.js'

/** Acquires the key, which keeps new readers out, and then every slot. */
export function acquireWrite(call: CompositeCall): Promise<CompositeResult> {
  let hasKey = false
  const gather = async (collection: Collection) => {
    const request = { ...call.partRequest, signal: collection.signal, waitMs: call.remainingMs }
    call.nextStep()
    const refusal = collection.add(await acquirePart(call.host, call.key, request))
    hasKey = !refusal
    return refusal ?? gatherSlots(call, collection)
  }
  const acquire = async () => {
    const leases = await collect(call, gather)
    return 'isBusy' in leases ? leases : ownParts(leases, call.observers, leases[0].fence, leases[0])
  }
  return call.run(acquire, (holder) => ` for writing: ${describeObstacle(holder, hasKey)}`)
}

/** Tries all slots at once, but waits for one at a time, because a wait can occupy a connection to the store. */
async function gatherSlots(call: CompositeCall, collection: Collection): Promise<Refusal | undefined> {
  const acquire = async (key: string, waitMs: number) => {
    const request = { ...call.partRequest, signal: collection.signal, label: WRITER_SLOT, waitMs }
    return collection.add(await acquirePart(call.host, key, request))
  }
  for (let missing = slotKeys(call.key); ;) {
    call.nextStep()
    const refusals = await Promise.all(missing.map((key) => acquire(key, 0)))
    const [next, ...others] = missing.filter((_, index) => refusals[index])
    if (next === undefined) return undefined
    if (call.remainingMs === 0) return refusals.find((each) => each?.isBusy) ?? refusals.find((each) => each)
    call.nextStep()
    const refusal = await acquire(next, call.remainingMs)
    if (refusal) return refusal
    missing = others
  }
}

function describeObstacle(holder: string | undefined, hasKey: boolean): string {
  if (holder === WRITER_SLOT) return 'the lease of an earlier writer has not ended'
  if (holder === PASSING_READER) return 'a reader holds it'
  if (holder === undefined) return hasKey ? 'a reader holds it' : 'it is held'
  return `it is held ${hasKey ? 'for reading ' : ''}by ${holder}`
}
