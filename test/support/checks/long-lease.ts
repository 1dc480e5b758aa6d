/** What a store must do for a lease that outlasts the wait after a promotion. */
import assert from 'node:assert/strict'
import { createLeases, type Store } from '../../../src/index.js'

/** Returns a store whose renewals and releases follow the primary, as they would behind a proxy. */
export function movable(first: Store) {
  let target = first
  const store = new Proxy(first, {
    get(_, name: keyof Store) {
      const owner = name === 'renew' || name === 'release' ? target : first
      return typeof owner[name] === 'function' ? owner[name].bind(owner) : owner[name]
    },
  })
  const moveTo = (next: Store) => {
    target = next
  }
  return { store, moveTo }
}

/** The replica must receive nothing more. `failOver` promotes it, and leads `store` to it. */
export async function assertLearnsInTime(store: Store, promoted: Store, failOver: () => Promise<unknown>) {
  const [holder, rival] = [store, promoted].map((each) => createLeases(each, { onWarning() {} }))
  const lost = await holder.acquire('report', { ttlMs: 180_000 })
  await failOver()
  const wasHeld = await rival.run('report', { waitMs: 60_000 }, () => lost.held)
  await lost.release().catch(() => {})
  await Promise.allSettled([holder.close(), rival.close()])
  assert.equal(wasHeld, false, 'the key had two holders')
}
