/** Calls the watcher at the times that it asks for, and lets the thread rest while no lease is published. */
import type { Notice, ThreadLiveness } from '../protocol.js'
import type { Watcher } from './watcher.js'

export interface LoopHost {
  /** Returns the application's next notice, if there is one. */
  receive(): Notice | undefined
  now(): number
  /** Returns the time of the application's latest pulse. */
  pulseAt(): number
  /** Returns a function that cancels the call. */
  callAfter(ms: number, callback: () => void): () => void
  /** Ends the thread, unless the application has just asked for it. */
  tryToEnd(): boolean
}

export function runLoop(watcher: Watcher, liveness: ThreadLiveness, host: LoopHost): void {
  let cancelTick = () => {}
  function tick(): void {
    cancelTick()
    for (let notice = host.receive(); notice; notice = host.receive()) watcher.onNotice(notice)
    const now = host.now()
    // The application calls `use()` after it has published a lease. This tick therefore either finds that lease, or
    // learns of the use and does not rest, or begins a rest that the use then ends.
    const { waitMs, isResting, isIdle } = watcher.tick(now, host.pulseAt(), liveness.takeUse())
    if (isIdle && host.tryToEnd()) return
    liveness.recordTick(now, now + waitMs)
    cancelTick = host.callAfter(waitMs, tick)
    if (isResting) void liveness.nextUse().then(tick)
  }
  tick()
}
