import type { CallOptions, ClaimRef, HeldRef, Watch } from '../../store.js'
import type { QuorumContext } from './context.js'

/** Subscribes a waiter at the member that holds the wait queue, and a holder at all members, as any can revoke. */
export async function watch(
  context: QuorumContext,
  ref: ClaimRef | HeldRef,
  onHint: () => void,
  call: CallOptions,
): Promise<Watch> {
  if ('fence' in ref) return watchAll(context, ref, onHint, call)
  // While this watch is open, local acquire requests for the key join the arbiter's queue.
  const removeWaiter = context.contention.addWaiter(ref.key, context.environment.clock.now())
  const state = context.findState(ref)
  const member = state?.queuedAt ?? context.members.arbiterFor(ref.key)
  const onNotified = () => {
    state?.markNotified()
    onHint()
  }
  try {
    const inner = await member.watch(ref, onNotified, call)
    return {
      ...(inner.sinceAsked !== undefined && { sinceAsked: inner.sinceAsked }),
      close() {
        removeWaiter()
        inner.close()
      },
    }
  } catch (error) {
    removeWaiter()
    throw error
  }
}

/** Resolves once one member's watch is active. The others are added as they become ready. */
function watchAll(context: QuorumContext, held: HeldRef, onHint: () => void, call: CallOptions): Promise<Watch> {
  const { all } = context.members
  const state = context.findState(held)
  const open: Watch[] = []
  let isClosed = false
  const watch = {
    close() {
      isClosed = true
      for (const inner of open.splice(0)) inner.close()
    },
  }
  return new Promise((resolve, reject) => {
    let failures = 0
    const onActive = (inner: Watch) => {
      if (isClosed) return inner.close()
      open.push(inner)
      resolve(watch)
    }
    const onError = (error: unknown) => {
      if (++failures === all.length) reject(error)
    }
    for (const member of all) member.watch(state?.refAt(member, held) ?? held, onHint, call).then(onActive, onError)
  })
}
