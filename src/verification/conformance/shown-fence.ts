import assert from 'node:assert/strict'
import type { Holding, Key, Store } from '../../store.js'
import type { CheckContext, Hold } from './context.js'

/** The estimates of two grants can come from different members of a quorum, so not each one is higher. */
const MAX_GRANTS = 10

const ADVICE = 'Set fenceEstimates in the harness: true if the store cannot know the token, and otherwise false.'

/** A way to look at a key: `inspect` or `list`. */
export interface View {
  readonly store: Store
  show(key: Key): Promise<Holding | null | undefined>
}

/** Asserts that a store shows the holder's fencing token, or an estimate that the harness allows. */
export async function assertShownFence(context: CheckContext, view: View, holding: Holding, hold: Hold): Promise<void> {
  const { harness } = context
  if (holding.fence === hold.fence) return
  const mismatch = `the store shows the token ${holding.fence}, but the holder has ${hold.fence}`
  assert.ok(holding.fenceIsEstimate === true, mismatch)
  assert.ok(harness.fenceEstimates !== false, `${mismatch}, and the harness allows no estimates`)
  assert.ok(await followsGrants(context, view), `${mismatch}, and this estimate did not rise in ${MAX_GRANTS} grants`)
  if (!harness.fenceEstimates) context.note ??= `${mismatch}. ${ADVICE}`
}

async function followsGrants(context: CheckContext, { store, show }: View): Promise<boolean> {
  const key = context.key()
  let previous: bigint | undefined
  for (let grants = 0; grants < MAX_GRANTS; grants++) {
    const hold = await context.hold(store, key)
    const fence = (await show(key))?.fence
    await context.release(store, hold)
    if (previous !== undefined && fence !== undefined && fence > previous) return true
    previous = fence
  }
  return false
}
