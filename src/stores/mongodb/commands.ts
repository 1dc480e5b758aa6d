/**
 * Sends commands with `Db.command`. Unlike the methods of a collection, it inherits no read preference, read concern,
 * write concern or BSON option from the application's client, and it can abort a write.
 */

import { StoreError } from '../../errors.js'
import { type Clock, sleep } from '../../runtime/environment.js'
import { untraced } from '../../runtime/untraced.js'
import { unlessAborted } from '../../util/cancellation.js'
import { errorMessage } from '../../util/error-message.js'
import { isPermanent, markPermanent } from '../../util/permanent-error.js'
import { type ClusterTime, clientOf, isOnSecondary, type MongodbDatabase, runCommand } from './driver.js'
import { CODES, codeOf, nameOf, ON_SECONDARY, refusalOf } from './errors.js'

/** The waves of pings add up to more than the driver's default pool of 100 connections. */
const SWEEP = { waves: [1, 4, 8, 16, 32, 64], everyMs: 50, timeoutMs: 1_000 }
const LINGER_MS = 2_000

export class Commands {
  readonly #db: MongodbDatabase
  readonly #location: string
  readonly #clock: Clock
  readonly #background = new Set<AbortController>()
  #replies = 0
  #isSweeping = false
  #isClosed = false

  constructor(db: MongodbDatabase, location: string, clock: Clock) {
    this.#db = db
    this.#location = location
    this.#clock = clock
  }

  /** The command must be safe to repeat: like the driver's own operations, it is retried once, as after a failover. */
  async send<Reply>(command: object, signal: AbortSignal, time?: ClusterTime, onRepeat?: () => void): Promise<Reply> {
    const replies = this.#replies
    for (let isRetry = false; ; isRetry = true) {
      try {
        return (await this.#attempt(command, signal, time)) as Reply
      } catch (error) {
        if (signal.aborted && replies === this.#replies) void this.#sweep()
        if (signal.aborted || isPermanent(error) || codeOf(error) === CODES.badValue) throw error
        const refusal = refusalOf(error)
        const explained = (advice: string) => {
          const reason = errorMessage(error).replace(/ to execute command .*|\.$/s, '')
          const message = `${this.#location}: ${reason}. ${advice}`
          return new StoreError(message, isRetry ? 'unknown' : 'none', { cause: error })
        }
        if (refusal) throw refusal.canPass ? explained(refusal.advice) : markPermanent(explained(refusal.advice))
        if (!isRetry && nameOf(error) !== 'MongoServerSelectionError') {
          onRepeat?.()
          continue
        }
        const advice = this.#adviceAfterRetry(error)
        throw advice ? explained(advice) : error
      }
    }
  }

  #adviceAfterRetry(error: unknown): string | undefined {
    if (nameOf(error) === 'MongoTopologyClosedError')
      return 'The driver does not recover from a failed first connection until you call client.connect()'
    const isSecondary = CODES.notPrimary.includes(codeOf(error) as number) && isOnSecondary(this.#db)
    return isSecondary ? `The cause is that ${ON_SECONDARY}` : undefined
  }

  /** Runs work that no caller waits for. Its signal aborts after `ms`, or when the store closes. */
  async inBackground(ms: number, work: (signal: AbortSignal) => Promise<unknown>): Promise<void> {
    if (this.#isClosed) return
    const controller = new AbortController()
    const timer = this.#clock.timer(ms, () => controller.abort())
    this.#background.add(controller)
    await work(controller.signal).catch(() => {})
    this.#background.delete(controller)
    timer.cancel()
  }

  close(): void {
    this.#isClosed = true
    for (const controller of this.#background) controller.abort()
  }

  #attempt(command: object, signal: AbortSignal, time?: ClusterTime): Promise<unknown> {
    return this.#linger(signal, (signal) => untraced(() => runCommand(this.#db, command, signal, time)))
  }

  /**
   * The driver closes the connection of an aborted command, which returns its place in the pool. If the server is only
   * slow, new connections would make it slower and cause more timeouts, so the command then gets some more time.
   */
  #linger<T>(signal: AbortSignal, run: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const [own, replies] = [new AbortController(), this.#replies]
    const onAbort = () => {
      if (replies === this.#replies || this.#isClosed) return own.abort(signal.reason)
      void this.inBackground(LINGER_MS, (late) => unlessAborted(reply, late)).then(() => own.abort(signal.reason))
    }
    if (signal.aborted) onAbort()
    const reply = run(own.signal).then((value) => {
      this.#replies++
      return value
    })
    signal.addEventListener('abort', onAbort)
    return unlessAborted(reply, signal).finally(() => signal.removeEventListener('abort', onAbort))
  }

  /**
   * After a silent connection, the pool's idle ones are probably silent too, and each would cost a call its timeout.
   * Pings take them instead, in growing waves until the server replies to anything or no idle connection is left.
   * Further pings would fill the pool with logins, which may stay unanswered after the server is back.
   */
  async #sweep(): Promise<void> {
    if (this.#isSweeping) return
    this.#isSweeping = true
    const replies = this.#replies
    const pings: Promise<void>[] = []
    const ping = () => this.inBackground(SWEEP.timeoutMs, (signal) => this.#attempt({ ping: 1 }, signal))
    let lent = 0
    const onLent = () => lent++
    const client = clientOf(this.#db)
    client?.on?.('connectionCheckedOut', onLent)
    for (const size of SWEEP.waves) {
      if (replies !== this.#replies || this.#isClosed || (client?.on && lent < pings.length)) break
      pings.push(...Array.from({ length: size }, ping))
      // The first ping only shows whether a connection is idle, and the pool lends one at once.
      await sleep(this.#clock, size === 1 ? 1 : SWEEP.everyMs)
    }
    client?.off?.('connectionCheckedOut', onLent)
    await Promise.all(pings)
    this.#isSweeping = false
  }
}
