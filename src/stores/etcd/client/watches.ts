import { type Environment, sleep } from '../../../runtime/environment.js'
import { backoff } from '../../../util/backoff.js'
import { LazyAbortController } from '../../../util/cancellation.js'
import type { Client } from './client.js'
import type { Stream } from './grpc.js'
import {
  cancelWatchRequest,
  createWatchRequest,
  decodeRange,
  decodeWatchResponse,
  type Range,
  rangeRequest,
} from './messages.js'
import type { ProtoMessage } from './protobuf.js'

export interface Watcher {
  readonly range: Range
  /** The first revision to report, or 0 to start at the current one. */
  readonly startRevision: bigint
  readonly deletesOnly: boolean
  /** Called on a change. If `hasEnded` is true, the watch has stopped and may have missed events. */
  readonly onChange: (hasEnded: boolean) => void
  /** Called when the watch is established, with the revision at that time, or without one when it ends. */
  readonly onReady?: (revision?: bigint) => void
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
  #isClosed = false

  constructor(client: Client, environment: Environment) {
    this.#client = client
    this.#environment = environment
  }

  /** Watches until the returned function is called. */
  watch(watcher: Watcher): () => void {
    const latest = this.#streams.at(-1)
    return (latest?.state === 'open' ? latest : this.#open(latest)).watch(watcher)
  }

  /**
   * Watches for the deletion of a key that existed at `seenAt`. etcd serves a watch that starts in the past only every
   * 100 ms, so this one starts in the present, and a read covers any writes in between.
   */
  watchDeletion(range: Range, seenAt: bigint, onChange: Watcher['onChange']): () => void {
    const reading = new LazyAbortController()
    const onReady = async (revision = seenAt) => {
      if (revision === seenAt) return
      const [entry] = await this.#client
        .send('KV/Range', rangeRequest(range), reading)
        .then(decodeRange)
        .catch(() => [])
      if (!reading.aborted && !this.#isClosed && (!entry || entry.created > seenAt)) onChange(false)
    }
    const stop = this.watch({ range, startRevision: 0n, deletesOnly: true, onChange, onReady })
    return () => {
      reading.abort()
      stop()
    }
  }

  /** Stops all notifications. */
  close(): void {
    this.#isClosed = true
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
    const { id, revision, isCreated, isCancelled, hasEvents } = decodeWatchResponse(response)
    if (this.state === 'ended') return
    if (isCreated && isCancelled) return this.#drain()
    if (isCreated) this.#establish(id, revision)
    const watcher = this.#byId.get(id)
    if (!watcher) return
    // The server cancels a watch whose start revision was compacted, so an event may have been missed.
    if (isCancelled) {
      this.#byId.delete(id)
      this.#finish(watcher)
      this.#endIfDrained()
    } else if (hasEvents && this.#active.has(watcher)) watcher.onChange(false)
  }

  #establish(id: bigint, revision: bigint): void {
    this.hasWorked = true
    const watcher = this.#requested.shift()
    if (!watcher || !this.#active.has(watcher)) return this.#cancel(id)
    this.#active.set(watcher, id)
    this.#byId.set(id, watcher)
    watcher.onReady?.(revision)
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
