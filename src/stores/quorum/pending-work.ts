import { type Clock, sleep } from '../../runtime/environment.js'
import { type Deferred, deferred } from '../../util/async.js'
import { LazyAbortController } from '../../util/cancellation.js'

/** Counts requests in flight, so that a caller can wait until there are none. */
export class PendingWork {
  #count = 0
  #idle: Deferred | undefined

  begin(): void {
    this.#count++
  }

  end(): void {
    if (--this.#count > 0) return
    this.#idle?.resolve()
    this.#idle = undefined
  }

  /** Counts a promise until it settles. Errors are ignored. */
  track(work: Promise<unknown>): void {
    const end = () => this.end()
    this.begin()
    work.then(end, end)
  }

  whenIdle(): Promise<void> {
    if (this.#count === 0) return Promise.resolve()
    this.#idle ??= deferred()
    return this.#idle.promise
  }

  /** Waits up to `timeoutMs` for the work to end, including any that starts in the meantime. */
  async drain(clock: Clock, timeoutMs: number): Promise<void> {
    const deadline = clock.now() + timeoutMs
    while (this.#count > 0 && clock.now() < deadline) {
      const signal = new LazyAbortController()
      void this.whenIdle().then(() => signal.abort())
      await sleep(clock, deadline - clock.now(), { signal, keepAlive: true })
    }
  }
}
