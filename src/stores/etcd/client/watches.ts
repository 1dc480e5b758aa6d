import { type Environment, sleep } from '../../../runtime/environment.js'
import { backoff } from '../../../util/backoff.js'
import type { Client } from './client.js'
import type { Stream } from './grpc.js'
import { cancelWatchRequest, createWatchRequest, decodeWatchResponse, type Range } from './messages.js'
import type { ProtoMessage } from './protobuf.js'

export interface Watcher {
  readonly range: Range
  /** The first revision to report, or 0 to start at the current one. */
  readonly startRevision: bigint
  readonly deletesOnly: boolean
  /** Called on a change. If `hasEnded` is true, the watch has stopped and may have missed events. */
  readonly onChange: (hasEnded: boolean) => void
  /** Called when the watch is established, or when it ends. */
  readonly onReady?: () => void
}

const REOPEN = { baseMs: 100, capMs: 2_000 }
/** Proxies limit the streams of a connection. Beyond this number the oldest is ended, and its watchers start over. */
const MAX_STREAMS = 8

/**
 * The watches of a client. etcd checks each new watch against the token that its stream was opened with. After that
 * token expires, new watches need a new stream, while the established ones keep working on the old one.
 */
export class Watches {
  readonly #client: Client
  readonly #environment: Environment
  #streams: WatchStream[] = []
  /** Consecutive streams on which no watch was established. */
  #failures = 0

  constructor(client: Client, environment: Environment) {
    this.#client = client
    this.#environment = environment
  }

  /** Watches until the returned function is called. */
  watch(watcher: Watcher): () => void {
    const latest = this.#streams.at(-1)
    return (latest?.state === 'open' ? latest : this.#open(latest)).watch(watcher)
  }

  /** Stops all notifications. */
  close(): void {
    for (const stream of this.#streams) stream.mute()
  }

  #open(previous: WatchStream | undefined): WatchStream {
    const { clock, random } = this.#environment
    this.#failures = previous && !previous.hasWorked ? this.#failures + 1 : 0
    const pause =
      this.#failures > 0 ? sleep(clock, backoff(this.#failures - 1, random.next(), REOPEN)) : Promise.resolve()
    const stream = new WatchStream(this.#client, pause)
    this.#streams = [...this.#streams.filter(({ state }) => state !== 'ended'), stream]
    if (this.#streams.length > MAX_STREAMS) this.#streams.shift()?.end()
    return stream
  }
}

class WatchStream {
  /** A draining stream takes no new watches, and ends with its last one. */
  state: 'open' | 'draining' | 'ended' = 'open'
  hasWorked = false
  readonly #stream: Promise<Stream>
  /** Create requests, in the order in which the server responds to them. */
  readonly #requested: Watcher[] = []
  /** The watches to notify, each with its ID once it is established. */
  readonly #active = new Map<Watcher, bigint | null>()
  readonly #byId = new Map<bigint, Watcher>()

  constructor(client: Client, pause: Promise<void>) {
    const end = () => this.end()
    this.#stream = pause.then(() => client.stream('Watch/Watch', (response) => this.#receive(response), end))
    this.#stream.catch(end)
  }

  watch(watcher: Watcher): () => void {
    this.#requested.push(watcher)
    this.#active.set(watcher, null)
    this.#send(createWatchRequest(watcher.range, watcher.startRevision, watcher.deletesOnly))
    return () => {
      const id = this.#active.get(watcher) ?? null
      this.#active.delete(watcher)
      if (id !== null) this.#cancel(id)
      this.#endIfDrained()
    }
  }

  mute(): void {
    for (const watcher of this.#active.keys()) watcher.onReady?.()
    this.#active.clear()
  }

  end(): void {
    if (this.state === 'ended') return
    this.state = 'ended'
    this.#stream.then((stream) => stream.cancel(), ignore)
    this.#byId.clear()
    for (const watcher of [...this.#active.keys()]) this.#finish(watcher)
  }

  #send(request: Buffer): void {
    this.#stream.then((stream) => this.state === 'ended' || stream.send(request), ignore)
  }

  #receive(response: ProtoMessage): void {
    const { id, isCreated, isCancelled, hasEvents } = decodeWatchResponse(response)
    if (this.state === 'ended') return
    if (isCreated && isCancelled) return this.#drain()
    if (isCreated) this.#establish(id)
    const watcher = this.#byId.get(id)
    if (!watcher) return
    // The server cancels a watch whose start revision was compacted, so an event may have been missed.
    if (isCancelled) {
      this.#byId.delete(id)
      this.#finish(watcher)
      this.#endIfDrained()
    } else if (hasEvents && this.#active.has(watcher)) watcher.onChange(false)
  }

  #establish(id: bigint): void {
    this.hasWorked = true
    const watcher = this.#requested.shift()
    if (!watcher || !this.#active.has(watcher)) return this.#cancel(id)
    this.#active.set(watcher, id)
    this.#byId.set(id, watcher)
    watcher.onReady?.()
  }

  /**
   * Handles a rejected watch. The reason is not examined, because some releases report an expired token as "permission
   * denied". Each affected caller sends a request, which logs in again if necessary, and then watches again.
   */
  #drain(): void {
    this.state = 'draining'
    for (const watcher of this.#requested.splice(0)) this.#finish(watcher)
    this.#endIfDrained()
  }

  #finish(watcher: Watcher): void {
    if (!this.#active.delete(watcher)) return
    watcher.onReady?.()
    watcher.onChange(true)
  }

  #cancel(id: bigint): void {
    this.#byId.delete(id)
    this.#send(cancelWatchRequest(id))
  }

  #endIfDrained(): void {
    if (this.state === 'draining' && this.#active.size === 0) this.end()
  }
}

const ignore = (): void => {}
