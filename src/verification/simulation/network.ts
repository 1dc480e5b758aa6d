import { StoreError } from '../../errors.js'
import type { AcquireOutcome, CallOptions, Store } from '../../store.js'
import { awaitResponse, cancellationOf, cancelledError, NEVER_CANCELLED } from '../../util/cancellation.js'
import type { SeededRandom } from './random.js'
import type { SimulatedServer } from './server.js'
import type { VirtualEnvironment } from './virtual-environment.js'

/** The network conditions between a client and a server. */
export interface Weather {
  /** The range of one-way delays, in ms. Each message gets a random delay, so messages can be reordered. */
  readonly delayMs: readonly [min: number, max: number]
  /** The fraction of messages that are lost. */
  readonly loss: number
  /** The fraction of requests that are delivered twice. */
  readonly duplicates: number
}

/** A request that was sent cannot be cancelled on the server. Shared, because an AbortSignal is slow to create. */
const SERVER_CALL: CallOptions = {
  signal: new AbortController().signal,
  cancellation: NEVER_CANCELLED,
}

/** The maximum delay between a request and its duplicate. */
const MAX_DUPLICATE_DELAY_MS = 100

/** The network path between one client and one server. A cut link drops messages without reporting an error. */
export class Link {
  requestsCut = false
  repliesCut = false
  readonly #random: SeededRandom
  #weather: Weather

  constructor(random: SeededRandom, weather: Weather) {
    this.#random = random
    this.#weather = weather
  }

  /** Cuts or restores the link for requests (`there`), replies (`back`) or both. */
  cut(way: 'there' | 'back' | 'both', isCut: boolean): void {
    if (way !== 'back') this.requestsCut = isCut
    if (way !== 'there') this.repliesCut = isCut
  }

  set weather(weather: Weather) {
    this.#weather = weather
  }

  /** Returns a random delay for one message, in ms, or `null` if the message is dropped. */
  delay(isCut: boolean): number | null {
    const { delayMs, loss } = this.#weather
    const [min, max] = delayMs
    const ms = min + this.#random.next() * (max - min)
    return isCut || this.#random.chance(loss) ? null : ms
  }

  /** Returns the delay of a request's duplicate, in ms, or `null` if it is not duplicated. */
  again(): number | null {
    return this.#random.chance(this.#weather.duplicates) ? this.#random.next() * MAX_DUPLICATE_DELAY_MS : null
  }
}

/**
 * Returns a store that reaches `server` over `link`. Requests and replies travel separately, and replies are deferred
 * while the client is paused. A server that is down refuses connections. Requests in flight during a crash get no
 * reply.
 * @example
 * ```ts
 * import {
 *   connect,
 *   Link,
 *   SimulatedServer,
 *   virtualEnvironment,
 * } from 'holdfast/simulation'
 *
 * const client = virtualEnvironment(1)
 * const server = new SimulatedServer('db', client.machine('db'), {
 *   memory: 'kept',
 *   silenceMs: 0,
 * })
 * const store = connect(
 *   server,
 *   client,
 *   new Link(client.random, { delayMs: [1, 5], loss: 0.01, duplicates: 0 }),
 * )
 * console.log(store.name)
 * ```
 */
export function connect(server: SimulatedServer, client: VirtualEnvironment, link: Link): Store {
  const { scheduler } = client
  let isClosed = false
  const send = (ms: number, message: () => void) => scheduler.at(scheduler.now + ms, message)

  /** Sends a request. `onReceive` gets the first reply to arrive, which may be the reply to a duplicate. */
  function request<T>(
    call: CallOptions,
    execute: (store: Store) => Promise<T>,
    onReceive?: (value: T) => void,
  ): Promise<T> {
    const cancellation = cancellationOf(call)
    if (isClosed) return Promise.reject(new StoreError(`the connection to ${server.name} is closed`, 'none'))
    if (cancellation.aborted) return Promise.reject(cancelledError(cancellation))
    const { life } = server
    let isRefused = false
    let isReceived = false
    const response = new Promise<T>((resolve, reject) => {
      const requestDelay = link.delay(link.requestsCut)
      if (requestDelay === null) return
      const reply = (settle: () => void) => {
        const replyDelay = link.delay(link.repliesCut)
        if (replyDelay !== null && server.life === life) send(replyDelay, () => client.clock.arrive(settle))
      }
      const arrive = () => {
        // A request whose connection was refused was never sent, so it cannot be duplicated.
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
                if (!isReceived) onReceive?.(value)
                isReceived = true
                resolve(value)
              }),
            (error) => reply(() => reject(error)),
          )
        })
      }
      send(requestDelay, arrive)
      const again = link.again()
      if (again !== null) send(requestDelay + again, arrive)
    })
    return awaitResponse(response, cancellation)
  }

  return {
    name: server.name,
    traits: server.store.traits,
    acquire(claim, call) {
      let first: AcquireOutcome | undefined
      const execute = async (store: Store) => {
        const outcome = await store.acquire(claim, SERVER_CALL)
        // The original request was refused, so the client may never learn that the duplicate was granted.
        if (first && first.kind !== 'granted' && outcome.kind === 'granted') server.onUnknownGrant?.(claim.owner)
        first ??= outcome
        return outcome
      }
      return request(call, execute, (received) => {
        // The client missed the first grant, which was removed before the duplicate was granted.
        if (first?.kind === 'granted' && received.kind === 'granted' && received.fence !== first.fence)
          server.onUnknownGrant?.(claim.owner)
      })
    },
    renew: (held, call) => request(call, (store) => store.renew(held, SERVER_CALL)),
    release: (ref, call) => request(call, (store) => store.release(ref, { ...SERVER_CALL, keepMs: call.keepMs ?? 0 })),
    inspect: (key, call) => request(call, (store) => store.inspect(key, SERVER_CALL)),
    revoke: (key, mode, call) => request(call, (store) => store.revoke?.(key, mode, SERVER_CALL) ?? Promise.reject()),
    revokeGrant: (key, fence, call) =>
      request(call, (store) => store.revokeGrant?.(key, fence, SERVER_CALL) ?? Promise.reject()),
    readRecord: (held, call) => request(call, (store) => store.readRecord?.(held, SERVER_CALL) ?? Promise.reject()),
    writeRecord: (held, record, call) =>
      request(call, (store) => store.writeRecord?.(held, record, SERVER_CALL) ?? Promise.reject()),
    peekRecord: (key, call) => request(call, (store) => store.peekRecord?.(key, SERVER_CALL) ?? Promise.reject()),
    async *listRecords(filter, call) {
      yield* await request(call, async (store) => {
        const values = []
        for await (const value of store.listRecords?.(filter, SERVER_CALL) ?? []) values.push(value)
        return values
      })
    },
    adopt: (adoption, call) => request(call, (store) => store.adopt?.(adoption, SERVER_CALL) ?? Promise.reject()),
    async *list(namespace, prefix, call) {
      const all = async (store: Store) => {
        const holdings = []
        for await (const holding of store.list?.(namespace, prefix, SERVER_CALL) ?? []) holdings.push(holding)
        return holdings
      }
      yield* await request(call, all)
    },
    async watch(ref, onHint, call) {
      let isOpen = true
      const { life } = server
      const hint = () => {
        const ms = link.delay(link.repliesCut)
        if (ms !== null && server.life === life)
          send(ms, () => client.clock.arrive(() => isOpen && !isClosed && onHint()))
      }
      const watch = await request(call, (store) => store.watch?.(ref, hint, SERVER_CALL) ?? Promise.reject())
      return {
        close() {
          isOpen = false
          watch.close()
        },
      }
    },
    probe: (call) => request(call, (store) => store.probe(SERVER_CALL)),
    async close() {
      isClosed = true
    },
  }
}
