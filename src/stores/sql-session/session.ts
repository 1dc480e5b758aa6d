import { StoreError } from '../../errors.js'
import type { Clock, Timer } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import type { Backend, Questions, ServerLife, Statement, Wire } from './backend.js'

/** An answer that takes longer than this is better not waited for by what is asked next. */
const PATIENCE_MS = 1_000
/** A connection of which nobody has wanted anything for so long is closed. */
const KEPT_FOR_MS = 30_000
/** An additional connection is closed after it has been idle for this long. */
const EXTRA_IDLE_MS = 1_000
/** An unresponsive connection keeps the process running for this long. The core's own timers cover longer calls. */
const UNREF_AFTER_MS = 2_000
/** The server ends a session that was silent for this much longer than its longest lease lasts. */
const SILENCE = { rate: 1.02, ms: 1_000 }

interface Asked {
  readonly patienceMs: number
  readonly reject: (error: StoreError) => void
}

/**
 * One session at the server, with all the locks that it holds. It is never mended: when its connection ends, so do they. What is asked while the same
 * step is under way travels together.
 */
export class Session {
  readonly place: string
  readonly #wire: Wire
  readonly #backend: Backend
  readonly #clock: Clock
  readonly #onEnd: (session: Session) => void
  readonly #asked = new Set<Asked>()
  #questions: Questions | undefined
  #life: ServerLife | undefined
  #prepare: (life: ServerLife) => Promise<ServerLife> = async (life) => life
  #preparing: Promise<void> | null = null
  #isPrepared = false
  #ended: StoreError | null = null
  #reachMs = 0
  #configured: Promise<unknown> = Promise.resolve()
  #label: string | undefined
  #usedAt: number
  #rest: Timer | undefined
  #stallTimer: Timer | undefined
  #idleTimer: Timer | undefined
  #isSilent = false
  #closesWhenIdle = false
  /** The number of pending statements that keep the process running. */
  #foreground = 0
  /** Leases and places in line that it carries. */
  #carried = 0

  constructor(wire: Wire, backend: Backend, clock: Clock, onEnd: (session: Session) => void) {
    this.place = wire.place
    this.#wire = wire
    this.#backend = backend
    this.#clock = clock
    this.#onEnd = onEnd
    this.#usedAt = clock.now()
  }

  /** Of its connection; `null` once it has ended. */
  get descriptor(): number | null {
    return this.#ended ? null : this.#wire.descriptor
  }

  get life(): ServerLife {
    if (!this.#life) throw new Error('the server was not looked at yet')
    return this.#life
  }

  /** `prepare`: what has to be there before the first grant. */
  begin(life: ServerLife, questions: Questions, prepare: (life: ServerLife) => Promise<ServerLife>): void {
    this.#life = life
    this.#questions = questions
    this.#prepare = prepare
  }

  /** `null` once it is. */
  get preparing(): Promise<void> | null {
    if (this.#isPrepared) return null
    this.#preparing ??= this.#prepare(this.life)
      .then((life) => {
        this.#life = life
        this.#isPrepared = true
      })
      .finally(() => {
        this.#preparing = null
      })
    return this.#preparing
  }

  /** What was prepared is gone. */
  prepareAnew(): void {
    this.#isPrepared = false
  }

  get hasEnded(): boolean {
    return this.#ended !== null
  }

  /** May be asked something now: it neither ended nor keeps somebody waiting. */
  get isUsable(): boolean {
    return this.#ended === null && !this.isSilent
  }

  get isSilent(): boolean {
    return this.#isSilent
  }

  /** What must not end with the connection. */
  carry(change: 1 | -1): void {
    this.#carried += change
    this.#usedAt = this.#clock.now()
    if (this.#carried === 0 && this.isSilent) this.end(new Error('it does not answer, and carries nothing any more'))
    if (this.#closesWhenIdle) this.closeWhenIdle()
  }

  /** Marks an additional connection, which is closed shortly after its last lease or queue entry is gone. */
  closeWhenIdle(): void {
    this.#closesWhenIdle = true
    this.#idleTimer?.cancel()
    if (this.#carried > 0 || this.#ended) return
    this.#idleTimer = this.#clock.timer(EXTRA_IDLE_MS, () => {
      if (this.#foreground > 0 && !this.#isSilent) this.closeWhenIdle()
      else this.end(new Error('the connection was idle'))
    })
  }

  get carriesNothing(): boolean {
    return this.#carried === 0
  }

  /**
   * The server ends a silent session by itself, later than a lease of this TTL ends for its holder: a host that vanished, or a process that hangs,
   * keeps no key for long.
   */
  reach(ttlMs: number): void {
    if (ttlMs <= this.#reachMs || this.#ended) return
    this.#reachMs = ttlMs
    const silentMs = Math.ceil(ttlMs * SILENCE.rate) + SILENCE.ms
    // Where it cannot be set, its leases could end before their time.
    this.#configured = this.run(this.#backend.silence(silentMs)).catch((error) => this.end(error))
    this.#restLater()
  }

  /** Resolves when the latest `reach` has taken effect, or the session has ended. */
  get configured(): Promise<unknown> {
    return this.#configured
  }

  /** What others see as the holder, where its user has given it no name: the label of its latest lease. */
  introduce(label = 'holdfast'): void {
    if (this.life.isNamed || label === this.#label || !this.#backend.introduce) return
    this.#label = label
    this.run(this.#backend.introduce(label)).catch(() => {})
  }

  /** One question, which travels with others of its kind. `none` when it is cancelled before it was sent; then its fate. */
  ask(name: string, values: readonly string[], signal?: Cancellation): Promise<string> {
    if (!this.#questions) throw new Error('the server was not looked at yet')
    return this.#questions.ask(name, values, signal)
  }

  /**
   * One statement. `patienceMs`: it is no sign of trouble when it takes so long.
   * @throws StoreError: `none` where the server refused it, or the session had ended before.
   */
  run(statement: Statement, patienceMs = PATIENCE_MS): Promise<string> {
    if (this.#ended) return Promise.reject(this.#ended)
    return new Promise((resolve, reject) => {
      const asked = { patienceMs, reject }
      if (!statement.isBackground) {
        this.#usedAt = this.#clock.now()
        if (this.#foreground++ === 0 && !this.#isSilent) this.#wire.hold(true)
      }
      this.#asked.add(asked)
      if (this.#asked.size === 1) this.#timeNextReply()
      const settled = () => {
        if (!this.#asked.delete(asked)) return false
        if (!statement.isBackground) this.#foreground--
        this.#wire.hold(this.#foreground > 0)
        this.#timeNextReply()
        return true
      }
      this.#wire.query(statement).then(
        (text) => settled() && resolve(text),
        (error) => {
          // Where the connection broke, its end is told as well, and with a better reason.
          if (!this.#backend.isAnswer(error)) this.end(error)
          if (settled()) reject(this.#refusal(error))
        },
      )
    })
  }

  /** Statements run in order, so only the oldest is timed: a long backlog does not make the server unresponsive. */
  #timeNextReply(): void {
    this.#isSilent = false
    this.#stallTimer?.cancel()
    const [oldest] = this.#asked
    if (!oldest || oldest.patienceMs === Number.POSITIVE_INFINITY) return
    this.#stallTimer = this.#clock.timer(
      oldest.patienceMs,
      () => {
        this.#isSilent = true
        this.#stallTimer = this.#clock.timer(UNREF_AFTER_MS, () => this.#wire.hold(false))
      },
      { afterIo: true },
    )
  }

  /** At once; where nothing is under way the server is told. */
  end(error: unknown): void {
    if (this.#ended) return
    const why = this.#backend.textOf(error)
    this.#ended = new StoreError(`${this.place}: ${why}`, 'none', { cause: error })
    const lost = new StoreError(`${this.place}: the connection ended before the answer: ${why}`, 'unknown', {
      cause: error,
    })
    const asked = [...this.#asked]
    this.#asked.clear()
    this.#isSilent = false
    for (const timer of [this.#rest, this.#stallTimer, this.#idleTimer]) timer?.cancel()
    if (asked.length === 0 && this.#life) this.#wire.close()
    else this.#wire.destroy()
    for (const { reject } of asked) reject(lost)
    this.#questions?.end(this.#ended)
    this.#onEnd(this)
  }

  /** A statement that the server refused had no effect that lasts, but for locks, which are undone. Anything else is of unknown fate. */
  #refusal(error: unknown): StoreError {
    if (error instanceof StoreError) return error
    const effect = this.#backend.isAnswer(error) ? 'none' : 'unknown'
    return new StoreError(`${this.place}: ${this.#backend.textOf(error)}`, effect, { cause: error })
  }

  /** Kept for a while when nobody needs it, though the server ends what is silent; then closed. */
  #restLater(): void {
    this.#rest?.cancel()
    this.#rest = this.#clock.timer(this.#reachMs / 2, () => {
      // It is not silent to the server.
      if (this.#asked.size > 0) return this.#restLater()
      if (this.#carried === 0 && this.#clock.now() - this.#usedAt > KEPT_FOR_MS)
        return this.end(new Error('nobody needed it'))
      this.run({ text: 'select 1', isBackground: true }).catch(() => {})
      this.#restLater()
    })
  }
}
