import { StoreError } from '../errors.js'
import type { AcquireOutcome, CallOptions, Store } from '../store.js'
import { awaitResponse, cancellationOf, cancelledError, NEVER_CANCELLED } from '../util/cancellation.js'
import type { SeededRandom } from './random.js'
import type { SimulatedServer } from './server.js'
import type { VirtualEnvironment } from './virtual-environment.js'

/** What the way from a client to a server is like. */
export interface Weather {
  /** One way, in ms of true time. Each message has its own, so they overtake one another. */
  readonly delayMs: readonly [min: number, max: number]
  /** The part of messages that are lost. */
  readonly loss: number
  /** The part of requests that arrive twice. */
  readonly duplicates: number
}

/** What has been sent is on its way, whoever cancels it. One for all: a real signal takes long to make. */
const NEVER: CallOptions = {
  signal: new AbortController().signal,
  cancellation: NEVER_CANCELLED,
}

/** What lay in some buffer. */
const TWICE_WITHIN_MS = 100

/** The way between one client and one server. Nothing tells the client of a cut: there is silence. */
export class Link {
  requestsCut = false
  repliesCut = false
  readonly #random: SeededRandom
  #weather: Weather

  constructor(random: SeededRandom, weather: Weather) {
    this.#random = random
    this.#weather = weather
  }

  cut(way: 'there' | 'back' | 'both', isCut: boolean): void {
    if (way !== 'back') this.requestsCut = isCut
    if (way !== 'there') this.repliesCut = isCut
  }

  set weather(weather: Weather) {
    this.#weather = weather
  }

  /** When the message arrives, in ms from now; `null`: never. */
  delay(isCut: boolean): number | null {
    const { delayMs, loss } = this.#weather
    const [min, max] = delayMs
    const ms = min + this.#random.next() * (max - min)
    return isCut || this.#random.chance(loss) ? null : ms
  }

  /** How long after a request the same one arrives once more; `null`: it does not. */
  again(): number | null {
    return this.#random.chance(this.#weather.duplicates) ? this.#random.next() * TWICE_WITHIN_MS : null
  }
}

/**
 * The server's store as a client has it, over the link. Requests and replies are messages of their own, and replies wait while the client is
 * paused. Who connects to a server that is down is refused; what is under way when it goes down is never answered.
 */
export function connect(server: SimulatedServer, client: VirtualEnvironment, link: Link): Store {
  const { scheduler } = client
  let isClosed = false
  const send = (ms: number, message: () => void) => scheduler.at(scheduler.now + ms, message)

  /** `read` is called with the answer that the client gets, where the same question may have been answered before. */
  function ask<T>(call: CallOptions, execute: (store: Store) => Promise<T>, read?: (answer: T) => void): Promise<T> {
    const cancellation = cancellationOf(call)
    if (isClosed) return Promise.reject(new StoreError(`the connection to ${server.name} is closed`, 'none'))
    if (cancellation.aborted) return Promise.reject(cancelledError(cancellation))
    const { life } = server
    let isRefused = false
    let isRead = false
    const answer = new Promise<T>((resolve, reject) => {
      const there = link.delay(link.requestsCut)
      if (there === null) return
      const reply = (settle: () => void) => {
        const back = link.delay(link.repliesCut)
        if (back !== null && server.life === life) send(back, () => client.clock.arrive(settle))
      }
      const arrive = () => {
        // What was refused a connection was never sent, and cannot arrive a second time either.
        if (server.life !== life || isRefused) return
        if (server.isDown) {
          isRefused = true
          return reply(() => reject(new StoreError(`${server.name} refused the connection`, 'none')))
        }
        server.serve(() => {
          if (server.life !== life) return
          execute(server.store).then(
            (value) =>
              reply(() => {
                if (!isRead) read?.(value)
                isRead = true
                resolve(value)
              }),
            (error) => reply(() => reject(error)),
          )
        })
      }
      send(there, arrive)
      const again = link.again()
      if (again !== null) send(there + again, arrive)
    })
    return awaitResponse(answer, cancellation)
  }

  return {
    name: server.name,
    traits: server.store.traits,
    acquire(claim, call) {
      let first: AcquireOutcome | undefined
      const answer = async (store: Store) => {
        const outcome = await store.acquire(claim, NEVER)
        // The client has read the first answer, and that was a no.
        if (first && first.kind !== 'granted' && outcome.kind === 'granted') server.onUnknownGrant?.(claim.owner)
        first ??= outcome
        return outcome
      }
      return ask(call, answer, (read) => {
        // What it was granted first went unheard, and was taken away before this one.
        if (first?.kind === 'granted' && read.kind === 'granted' && read.fence !== first.fence)
          server.onUnknownGrant?.(claim.owner)
      })
    },
    renew: (held, call) => ask(call, (store) => store.renew(held, NEVER)),
    release: (ref, call) => ask(call, (store) => store.release(ref, { ...NEVER, keepMs: call.keepMs ?? 0 })),
    inspect: (key, call) => ask(call, (store) => store.inspect(key, NEVER)),
    revoke: (key, how, call) => ask(call, (store) => store.revoke?.(key, how, NEVER) ?? Promise.reject()),
    async *list(namespace, prefix, call) {
      const all = async (store: Store) => {
        const holdings = []
        for await (const holding of store.list?.(namespace, prefix, NEVER) ?? []) holdings.push(holding)
        return holdings
      }
      yield* await ask(call, all)
    },
    async watch(ref, onHint, call) {
      let isOpen = true
      const { life } = server
      const hint = () => {
        const ms = link.delay(link.repliesCut)
        if (ms !== null && server.life === life)
          send(ms, () => client.clock.arrive(() => isOpen && !isClosed && onHint()))
      }
      const watch = await ask(call, (store) => store.watch?.(ref, hint, NEVER) ?? Promise.reject())
      return {
        close() {
          isOpen = false
          watch.close()
        },
      }
    },
    probe: (call) => ask(call, (store) => store.probe(NEVER)),
    async close() {
      isClosed = true
    },
  }
}
