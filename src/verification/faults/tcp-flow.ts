import type { Clock, Timer } from '../../runtime/environment.js'

/** Data, a FIN or an RST. All three can be delayed, buffered or dropped. */
type Segment = Buffer | 'end' | 'reset'

/** How traffic is treated: forwarded after `delayMs`, dropped, or buffered until the policy changes. */
export interface FlowPolicy {
  readonly kind: 'pass' | 'lose' | 'hang'
  readonly delayMs: number
}

/** The destination of a flow. While it is `null`, traffic is buffered. */
export type Sink = { write(bytes: Buffer): void; end(): void; reset(): void } | null

/** One direction of a proxied connection. It preserves order under every policy. */
export class Flow {
  /** Set once a segment is dropped. All later ones are dropped too, because a TCP stream cannot have gaps. */
  hasLostData = false
  readonly #clock: Clock
  readonly #policy: () => FlowPolicy
  readonly #sink: () => Sink
  readonly #count: (what: 'passed' | 'lost', bytes: number) => void
  readonly #queue: { readonly segment: Segment; readonly due: number }[] = []
  #timer: Timer | undefined

  constructor(
    clock: Clock,
    policy: () => FlowPolicy,
    sink: () => Sink,
    count: (what: 'passed' | 'lost', bytes: number) => void,
  ) {
    this.#clock = clock
    this.#policy = policy
    this.#sink = sink
    this.#count = count
  }

  push(segment: Segment): void {
    const { delayMs } = this.#policy()
    this.#queue.push({ segment, due: delayMs > 0 ? this.#clock.now() + delayMs : Number.NEGATIVE_INFINITY })
    this.pump()
  }

  /** Delivers the segments that are due. Call this whenever the policy or the sink changes. */
  pump(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    for (let first = this.#queue[0]; first; first = this.#queue[0]) {
      const kind = this.hasLostData ? 'lose' : this.#policy().kind
      if (kind === 'lose') this.#lose(first.segment)
      else {
        const sink = this.#sink()
        if (kind === 'hang' || !sink) return
        const early = first.due - this.#clock.now()
        if (early > 0) {
          this.#timer = this.#clock.timer(early, () => this.pump(), { keepAlive: true })
          return
        }
        this.#deliver(first.segment, sink)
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

  #lose(segment: Segment): void {
    this.hasLostData = true
    this.#count('lost', typeof segment === 'string' ? 0 : segment.length)
  }

  #deliver(segment: Segment, sink: NonNullable<Sink>): void {
    if (segment === 'end') sink.end()
    else if (segment === 'reset') sink.reset()
    else {
      this.#count('passed', segment.length)
      sink.write(segment)
    }
  }
}
