/** Virtual time for code that waits for the next iteration of the event loop, which here takes no time. */
import { setImmediate } from 'node:timers/promises'
import { type Entry, TimerHeap } from '../../../src/runtime/timer-heap.js'
import { type ClockOptions, VirtualClock } from '../../../src/verification/simulation/clock.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'

/** The simulator's own scheduler runs many events in one iteration. */
export class SteppedTime {
  readonly #events = new TimerHeap<Entry>()
  now = 0

  at(due: number, callback: () => void) {
    const event = { due, sequence: 0, callback }
    this.#events.add(event)
    return { cancel: () => void this.#events.cancel(event) }
  }

  block(ms: number): void {
    this.now += ms
  }

  async advance(ms: number): Promise<void> {
    const until = this.now + ms
    for (let events = 0; ; events++) {
      if (events > 5_000) throw new Error(`a timer keeps firing at ${this.now} ms`)
      await setImmediate()
      await setImmediate()
      const event = this.#events.first
      if (!event || event.due > until) break
      this.now = Math.max(this.now, event.due)
      this.#events.take()?.()
    }
    this.now = Math.max(this.now, until)
  }

  /** A process or thread. Unless it is private, its host clock is the true time, less any suspend. */
  environment({ isPrivate = false, ...options }: ClockOptions & { isPrivate?: boolean } = {}) {
    const clock = new VirtualClock(this, { wallMs: this.now, ...options })
    const lead = isPrivate ? 0 : clock.now() - this.now
    const host = { identity: null, isPrivate, now: () => clock.host.now() - lead }
    return { clock, host, random: new SeededRandom(options.offsetMs ?? 0) }
  }

  /** Makes `ms` pass after every reading of a clock during `work`, as if the process were preempted there. */
  preempting<T>({ clock, host }, ms: number, work: () => T): T {
    const originals = [clock.now, clock.wall, host.now]
    let depth = 0
    const slow = (read: () => number) => () => {
      depth++
      const reading = read.call(clock)
      if (--depth === 0) this.block(ms)
      return reading
    }
    ;[clock.now, clock.wall, host.now] = originals.map(slow)
    try {
      return work()
    } finally {
      ;[clock.now, clock.wall, host.now] = originals
    }
  }
}
