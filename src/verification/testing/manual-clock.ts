import { MessageChannel } from 'node:worker_threads'
import type { Clock, Timer, TimerOptions } from '../../runtime/environment.js'
import { type Entry, TimerHeap } from '../../runtime/timer-heap.js'

/**
 * A clock that moves only on request. Unlike the simulator's, it works under fake timers, and calls may overlap, so
 * the work under test can advance it too.
 */
export class ManualClock implements Clock {
  readonly hasSteadyWall = true
  readonly #timers = new TimerHeap<Entry>()
  readonly #deadlines = new Set<Entry>()
  readonly #wallStart: number
  #now = 0

  constructor(wallStart: number) {
    this.#wallStart = wallStart
  }

  now(): number {
    return this.#now
  }

  wall(): number {
    return this.#wallStart + this.#now
  }

  timer(ms: number, callback: () => void, options?: TimerOptions): Timer {
    const fire = (): void => {
      this.#deadlines.delete(entry)
      callback()
    }
    const cancel = (): void => {
      this.#deadlines.delete(entry)
      this.#timers.cancel(entry)
    }
    const entry: Entry = { due: this.#now + Math.max(ms, 0), sequence: 0, callback: fire }
    this.#timers.add(entry)
    if (options?.prompt) this.#deadlines.add(entry)
    return { cancel }
  }

  /** Returns when the last pending timer with `prompt` is due. Such a timer ends a lease at its `maxHoldMs`. */
  lastDeadline(): number {
    return [...this.#deadlines].reduce((last, { due }) => Math.max(last, due), this.#now)
  }

  /** Runs the timers of the next `ms` in order, or until `isDone`. Promise callbacks finish between timers. */
  async advance(ms: number, isDone: () => boolean = () => false): Promise<void> {
    const until = this.#now + ms
    for (;;) {
      await flushPromises()
      if (isDone()) return
      const due = this.#timers.first?.due ?? Number.POSITIVE_INFINITY
      this.#now = Math.max(this.#now, Math.min(due, until))
      if (due > until) return
      this.#timers.take()?.()
    }
  }
}

/** Waits for one event loop iteration. Fake timers replace every timer function, but not message ports. */
const flushPromises = (): Promise<void> =>
  new Promise((resolve) => {
    const { port1, port2 } = new MessageChannel()
    port1.once('message', () => {
      port1.close()
      resolve()
    })
    port2.postMessage(null)
  })
