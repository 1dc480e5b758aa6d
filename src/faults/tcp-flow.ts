import type { Clock, Timer } from '../runtime/environment.js'

/** Data, a FIN or an RST. All three can be delayed, buffered or dropped. */
type Piece = Buffer | 'end' | 'reset'

/** How traffic is treated: forwarded after `delayMs`, dropped, or buffered until the policy changes. */
export interface Weather {
  readonly kind: 'pass' | 'lose' | 'hang'
  readonly delayMs: number
}

/** The destination of a flow. While it is `null`, traffic is buffered. */
export type Sink = { write(bytes: Buffer): void; end(): void; reset(): void } | null

/** One direction of a proxied connection. It preserves order under every policy. */
export class Flow {
  /** Set once a segment is dropped. All later ones are dropped too, because a TCP stream cannot have gaps. */
  spoiled = false
  readonly #clock: Clock
  readonly #weather: () => Weather
  readonly #sink: () => Sink
  readonly #count: (what: 'passed' | 'lost', bytes: number) => void
  readonly #queue: { readonly piece: Piece; readonly due: number }[] = []
  #timer: Timer | undefined

  constructor(
    clock: Clock,
    weather: () => Weather,
    sink: () => Sink,
    count: (what: 'passed' | 'lost', bytes: number) => void,
  ) {
    this.#clock = clock
    this.#weather = weather
    this.#sink = sink
    this.#count = count
  }

  push(piece: Piece): void {
    const { delayMs } = this.#weather()
    this.#queue.push({ piece, due: delayMs > 0 ? this.#clock.now() + delayMs : Number.NEGATIVE_INFINITY })
    this.pump()
  }

  /** Delivers the segments that are due. Call this whenever the policy or the sink changes. */
  pump(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    for (let first = this.#queue[0]; first; first = this.#queue[0]) {
      const kind = this.spoiled ? 'lose' : this.#weather().kind
      if (kind === 'lose') this.#lose(first.piece)
      else {
        const sink = this.#sink()
        if (kind === 'hang' || !sink) return
        const early = first.due - this.#clock.now()
        if (early > 0) {
          this.#timer = this.#clock.timer(early, () => this.pump(), { keepAlive: true })
          return
        }
        this.#deliver(first.piece, sink)
      }
      this.#queue.shift()
    }
  }

  get empty(): boolean {
    return this.#queue.length === 0
  }

  /** Discards buffered traffic. */
  stop(): void {
    this.#timer?.cancel()
    this.#queue.length = 0
  }

  #lose(piece: Piece): void {
    this.spoiled = true
    this.#count('lost', typeof piece === 'string' ? 0 : piece.length)
  }

  #deliver(piece: Piece, sink: NonNullable<Sink>): void {
    if (piece === 'end') sink.end()
    else if (piece === 'reset') sink.reset()
    else {
      this.#count('passed', piece.length)
      sink.write(piece)
    }
  }
}
