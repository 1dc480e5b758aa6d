/** The sentinels of one master, asked side by side. */

import type { Clock, Timer } from '../../runtime/environment.js'
import type { Finding } from '../../store.js'
import { type Address, formatAddress } from '../../util/address.js'
import { formatMs } from '../../util/message-style.js'
import type { Wire } from './client.js'
import { endText } from './replies.js'
import { type Answer, answerIn, isSettled, judge, type Said, UnknownMasterError } from './sentinel-answers.js'
import type { SentinelSource } from './sentinel-clients.js'

/** Who has not answered by then counts as one that does not, where another has. */
const WITHIN_MS = 500
/** While nobody answers there is nothing to be gained by giving up: it may be this process, or the machine, that was late. */
const ALL_SILENT_MS = 1_500
/** Limits a request that is still pending after the other sentinels have decided the result. */
const REQUEST_TIMEOUT_MS = 5_000

/** One connection to one sentinel, for several questions. */
class Line {
  readonly #wire: Wire
  readonly #ready: Promise<unknown>
  readonly #over: Promise<never>
  readonly #tellOver: (error: unknown) => void
  ended = false

  constructor(source: SentinelSource, to: Address) {
    let tellOver: (error: unknown) => void = () => {}
    this.#over = new Promise((_, reject) => {
      tellOver = reject
    })
    this.#over.catch(() => {})
    this.#tellOver = tellOver
    const { wire, ready } = source.open(to, 'sentinel', { ended: (error) => this.end(error), message: () => {} })
    this.#wire = wire
    this.#ready = ready
    ready.catch((error) => this.end(error))
  }

  master(name: string, clock: Clock): Promise<Answer | null> {
    const timer = clock.timer(
      REQUEST_TIMEOUT_MS,
      () => this.end(new Error(`no answer within ${formatMs(REQUEST_TIMEOUT_MS)}`)),
      { afterIo: true },
    )
    return this.#queryMaster(name).finally(() => {
      timer.cancel()
      this.unref()
    })
  }

  /** Lets the process exit while this connection is open. */
  unref(): void {
    if (!this.ended) this.#wire.hold(false)
  }

  async #queryMaster(name: string): Promise<Answer | null> {
    await Promise.race([this.#ready, this.#over])
    this.#wire.hold(true)
    const asked = ['GET-MASTER-ADDR-BY-NAME', 'MASTER'].map((what) => this.#ask(['SENTINEL', what, name]))
    // Where it knows no such master, the first says null and the second refuses.
    asked[1]?.catch(() => {})
    const address = await Promise.race([asked[0], this.#over])
    return address === null ? null : answerIn(address, await Promise.race([asked[1], this.#over]))
  }

  #ask(args: readonly string[]): Promise<unknown> {
    return new Promise((answered, failed) => this.#wire.send(args, { answered, failed }))
  }

  end(error: unknown): void {
    if (this.ended) return
    this.ended = true
    this.#tellOver(error)
    this.#wire?.destroy()
  }
}

export class Sentinels {
  readonly #source: SentinelSource
  readonly #lines: (Line | undefined)[]
  #asking: Promise<Address> | null = null
  #known = 0

  constructor(source: SentinelSource) {
    this.#source = source
    this.#lines = source.sentinels.map(() => undefined)
  }

  /** The address of the present master, as the sentinels know it. @throws Error that says what each of them has said. */
  ask(clock: Clock): Promise<Address> {
    this.#asking ??= this.#askAll(clock).finally(() => {
      this.#asking = null
    })
    return this.#asking
  }

  /** Nobody has a connection to the master any more. */
  close(): void {
    for (const line of this.#lines) line?.end(new Error('the connection was closed'))
  }

  findings(): readonly Finding[] {
    const named = this.#source.sentinels.length
    if (this.#known <= named) return []
    const message = `${this.#known} sentinels watch the master, and ${named} are named here: name them all`
    return [{ level: 'info', message }]
  }

  #askAll(clock: Clock): Promise<Address> {
    const { sentinels, master } = this.#source
    return new Promise((resolve, reject) => {
      const said: Said[] = sentinels.map(() => 'waiting')
      let timer: Timer | undefined
      const settle = () => {
        timer?.cancel()
        for (const line of this.#lines) line?.unref()
        try {
          resolve(judge(sentinels, said, master))
        } catch (error) {
          reject(error)
        }
      }
      sentinels.forEach((sentinel, i) => {
        void this.#askOne(sentinel, i, clock).then((what) => {
          if (said[i] !== 'waiting') return
          said[i] = what
          if (isSettled(said)) settle()
        })
      })
      const giveUp = (ms: number) => {
        said.forEach((each, i) => {
          if (each !== 'waiting') return
          said[i] = new Error(`no answer within ${formatMs(ms)}`)
          this.#lines[i]?.end(said[i])
        })
        settle()
      }
      timer = clock.timer(
        WITHIN_MS,
        () => {
          if (said.some((each) => each !== 'waiting')) return giveUp(WITHIN_MS)
          timer = clock.timer(ALL_SILENT_MS - WITHIN_MS, () => giveUp(ALL_SILENT_MS), { afterIo: true })
        },
        { afterIo: true },
      )
    })
  }

  async #askOne(sentinel: Address, i: number, clock: Clock): Promise<Said> {
    try {
      const line = this.#lines[i]?.ended === false ? this.#lines[i] : new Line(this.#source, sentinel)
      this.#lines[i] = line
      const answer = await line.master(this.#source.master, clock)
      if (answer === null) return new UnknownMasterError(`knows no master ${JSON.stringify(this.#source.master)}`)
      this.#known = Math.max(this.#known, answer.others + 1)
      return answer
    } catch (error) {
      return new Error(endText(error, false))
    }
  }
}

export const sentinelsPlace = ({ sentinels, master, database }: SentinelSource): string =>
  `redis sentinel at ${sentinels.map(formatAddress).join(',')}, master ${JSON.stringify(master)}${database ? `, database ${database}` : ''}`
