/** The statements of one callback that the server has yet to answer. */
import { nextRealLoopIteration, systemEnvironment } from '../../runtime/environment.js'

export class RunningStatements {
  /** How many statements the callback has sent. */
  sent = 0
  readonly #running = new Set<number>()
  #onAnswer: (() => void) | undefined

  /** Records a statement. Call the result when it has been answered. */
  add(): () => void {
    const number = ++this.sent
    this.#running.add(number)
    return () => {
      this.#running.delete(number)
      this.#onAnswer?.()
    }
  }

  /**
   * Waits for the running statements, and for those that follow them in the same turn of the event loop.
   * @throws If new statements still arrive after `limitMs`, because an endless loop would block the next holder.
   */
  async drain(limitMs: number): Promise<void> {
    const { clock } = systemEnvironment()
    const deadline = clock.now() + limitMs
    // A statement that the callback has just started may not be recorded yet, because an ORM passes it on only after
    // several promise callbacks.
    await nextRealLoopIteration()
    while (this.#running.size > 0) {
      const { sent } = this
      await new Promise<void>((resolve) => {
        this.#onAnswer = resolve
      })
      await nextRealLoopIteration()
      if (this.sent > sent && clock.now() > deadline)
        throw new Error(
          `the write was rolled back, because its client was still sending statements ${limitMs} ms (idleMs) after ` +
            'the callback had returned. Await every statement in the callback',
        )
    }
  }
}
