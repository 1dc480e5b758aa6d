/** Fenced readers take turns on the key. This keeps them from refusing each other, however short their `waitMs` is. */

import type { PatternHost } from '../../core/host.js'
import { sleep } from '../../runtime/environment.js'
import type { Holding } from '../../store.js'
import { onAbort } from '../../util/cancellation.js'
import type { CompositeCall } from '../composite-call.js'
import { PASSING_READER, slotKey, slotKeys } from '../shared-keys.js'

/** Limits the wait for a reader that has died or is paused during its turn. */
const PATIENCE_IN_CALL_TIMEOUTS = 4
const POLL_MS = 100

/** Returns the lease on the key, unless the key is free or a reader is passing through it. */
export async function findWriter(host: PatternHost, key: string): Promise<Holding | null> {
  const holding = await host.inspect(key)
  if (!holding || holding.label === PASSING_READER) return null
  if (holding.fence !== 0n) return holding
  // The store knows only the holder's connection, which may not show its label. Only a writer leaves no slot free.
  if (!(await host.inspect(slotKey(key, 0)))) return null
  const slots = await Promise.all(slotKeys(key).map((slot) => host.inspect(slot)))
  return slots.every(Boolean) ? holding : null
}

/** Lets `call` wait beyond its `waitMs` for as long as `find` sees no writer. Returns a function that stops looking. */
export function outwaitReaders(call: CompositeCall, find: () => Promise<Holding | null>): () => void {
  const { waitMs, options } = call.request
  const patienceMs = PATIENCE_IN_CALL_TIMEOUTS * options.callTimeoutMs
  if (waitMs >= patienceMs) return () => {}
  call.extendWait(patienceMs)
  const stopped = new AbortController()
  const { signal } = stopped
  const unsubscribe = onAbort(call.signal, () => stopped.abort())
  const watch = async () => {
    if (waitMs > 0) await sleep(options.environment.clock, waitMs, { signal })
    while (!signal.aborted) {
      const writer = await find()
      const isWaitOver = !call.waitTime.isPaused && call.isOverdue
      if (writer && isWaitOver && !signal.aborted) return call.giveUp({ holder: writer.label })
      await sleep(options.environment.clock, POLL_MS, { signal })
    }
  }
  watch().catch((error) => signal.aborted || call.giveUp({ error }))
  return () => {
    unsubscribe()
    stopped.abort()
  }
}
