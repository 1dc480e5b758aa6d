import { systemEnvironment } from '../../../src/runtime/environment.js'

/** Real time, except that `skip()` moves the monotonic clock ahead. Timers keep their real delays. */
export function skippableEnvironment() {
  const system = systemEnvironment()
  let skippedMs = 0
  const clock = {
    now: () => system.clock.now() + skippedMs,
    wall: () => system.clock.wall(),
    timer: system.clock.timer.bind(system.clock),
  }
  const skip = (ms: number) => {
    skippedMs += ms
  }
  return { environment: { ...system, clock }, skip }
}
