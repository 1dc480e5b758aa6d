import type { Clock, Timer } from '../../runtime/environment.js'
import { TURN_MS } from './line.js'

/** Passes over the place of this number, which did not come. Answers `t number` where another one was told in its place. */
export type PassOver = (lease: string, number: string) => Promise<string>

interface Awaited {
  /** `t number` */
  answer: string
  toldAt: number
  timer: Timer
}

/**
 * Looks whether those come who were told that a key is free: a process that is paused is told, and does nothing. Whoever else asks would notice
 * too, but only after a while. In a row of hand-overs only the last one is looked after.
 */
export class Turns {
  readonly #clock: Clock
  readonly #passOver: PassOver
  readonly #awaited = new Map<string, Awaited>()

  constructor(clock: Clock, passOver: PassOver) {
    this.#clock = clock
    this.#passOver = passOver
  }

  told(lease: string, answer: string): void {
    const toldAt = this.#clock.now()
    const awaited = this.#awaited.get(lease)
    if (awaited) Object.assign(awaited, { answer, toldAt })
    else this.#awaited.set(lease, { answer, toldAt, timer: this.#timer(lease, TURN_MS) })
  }

  close(): void {
    for (const { timer } of this.#awaited.values()) timer.cancel()
    this.#awaited.clear()
  }

  #timer(lease: string, ms: number): Timer {
    return this.#clock.timer(ms, () => this.#look(lease))
  }

  #look(lease: string): void {
    const awaited = this.#awaited.get(lease)
    if (!awaited) return
    const leftMs = awaited.toldAt + TURN_MS - this.#clock.now()
    if (leftMs > 0) {
      awaited.timer = this.#timer(lease, leftMs)
      return
    }
    this.#awaited.delete(lease)
    this.#passOver(lease, awaited.answer.slice(2)).then(
      (answer) => answer.startsWith('t ') && this.told(lease, answer),
      () => {},
    )
  }
}
