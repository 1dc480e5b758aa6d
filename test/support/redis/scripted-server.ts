/** Stands in for a driver and its server in virtual time, so that a test can change a fact between two replies. */
import type { Clock } from '../../../src/runtime/environment.js'
import type { DriverConnection, OpeningConnection } from '../../../src/stores/redis/drivers/driver.js'

export class ScriptedServer {
  /** The server executes a command at once, and its reply takes this long. */
  replyMs = 1
  isDown = false
  openConnections = 0
  readonly commands: (readonly string[])[] = []
  readonly #clock: Clock
  readonly #answer: (command: readonly string[]) => unknown

  /** If `answer` returns an Error, the command fails with it. */
  constructor(clock: Clock, answer: (command: readonly string[]) => unknown) {
    this.#clock = clock
    this.#answer = answer
  }

  readonly connect = (): OpeningConnection => {
    let isOpen = true
    let dueAt = 0
    this.openConnections++
    const request = (...command: string[]) =>
      new Promise((onReply, onError) => driver.send(command, { onReply, onError }))
    const driver: DriverConnection = {
      send: (command, handler) => {
        this.commands.push(command)
        const reply = this.isDown ? new Error('connection reset') : this.#answer(command)
        // The replies on one connection arrive in order.
        dueAt = Math.max(dueAt, this.#clock.now() + this.replyMs)
        this.#clock.timer(dueAt - this.#clock.now(), () => {
          if (!isOpen) return
          if (reply instanceof Error) handler.onError(reply)
          else handler.onReply(reply)
        })
      },
      subscribe: (channel) => request('SUBSCRIBE', channel),
      unsubscribe: (channel) => request('UNSUBSCRIBE', channel),
      keepProcessAlive() {},
      destroy: () => {
        if (isOpen) this.openConnections--
        isOpen = false
      },
    }
    return { driver, ready: this.isDown ? Promise.reject(new Error('connection refused')) : Promise.resolve() }
  }
}
