/** Deletes the entries that nobody needs. Only new entries make a namespace grow, so it runs after their creation. */
import type { Environment, Timer } from '../../runtime/environment.js'
import type { Key } from '../../store.js'
import { unlessAborted } from '../../util/cancellation.js'
import { errorMessage, stripLocation } from '../../util/error-message.js'
import type { Warn } from '../../util/warnings.js'
import type { CasBackend, CasListing } from './backend.js'
import type { Snapshot } from './entry.js'

/** The pause between passes grows with the time spent on pages that had little to delete. */
const PAUSE = { minMs: 60_000, maxMs: 3_600_000, perWastedMs: 30, usefulPage: 50 }
/** A pass ends when the store has created nothing for this long, so that it does not keep the process running. */
const QUIET_MS = 60_000
const REPLY_MS = 30_000
/** More than the entries that a Kubernetes store can create in one round trip. */
const CONCURRENCY = 16
/** This many entries of a page that were already gone show that another process is deleting the same ones. */
const MAX_MISSES = 16
/** A pass does not start over if it would read more entries than this again. */
const MAX_REREAD = 1_000

export interface Pruning<V> {
  /** Returns at least the entries that were due for deletion at `nowMs`. */
  list(namespace: string, nowMs: number, signal: AbortSignal): Promise<CasListing<V>>
  /** `missed` means that the entry was gone or had another version, and `kept` that the backend never deletes it. */
  delete(key: Key, version: V, signal: AbortSignal): Promise<'deleted' | 'missed' | 'kept'>
}

/** A built-in backend's replacement for pruning with `list` and `delete`. */
export const PRUNING = Symbol('pruning')
export type PruningBackend<V> = CasBackend<V> & { readonly [PRUNING]?: Pruning<V> }

type Page<V> = readonly (readonly [Key, Snapshot<V>])[]
type Decode<V> = (namespace: string, listing: CasListing<V>) => Page<V>

/** A pass over one namespace, and the pause after it. */
interface Pass {
  readonly controller: AbortController
  done?: Promise<void>
  timer?: Timer
  /** When the store last created an entry in the namespace. */
  createdAt: number
  wastedMs: number
}

function pruningOf<V>(backend: PruningBackend<V>): Pruning<V> | undefined {
  if (backend[PRUNING] || !backend.list || !backend.delete) return backend[PRUNING]
  return {
    list: async (namespace, _nowMs, signal) => (await backend.list?.(namespace, signal)) ?? { nowMs: 0, entries: [] },
    async delete(key, version, signal) {
      await backend.delete?.(key, version, signal)
      return 'deleted'
    },
  }
}

export class Pruner<V> {
  readonly #pruning: Pruning<V> | undefined
  readonly #location: string
  readonly #environment: Environment
  readonly #decode: Decode<V>
  readonly #warn: Warn
  readonly #passes = new Map<string, Pass>()
  #isStopped = false

  constructor(backend: PruningBackend<V>, environment: Environment, decode: Decode<V>, warn: Warn) {
    this.#pruning = pruningOf(backend)
    this.#location = backend.location
    this.#environment = environment
    this.#decode = decode
    this.#warn = warn
  }

  /** Starts a pass if one is due. `nowMs` is the server's time. */
  onCreation(namespace: string, nowMs: number): void {
    if (!this.#pruning || this.#isStopped) return
    const pass = this.#passes.get(namespace) ?? { controller: new AbortController(), createdAt: 0, wastedMs: 0 }
    pass.createdAt = this.#environment.clock.now()
    this.#passes.set(namespace, pass)
    pass.done ??= this.#run(this.#pruning, pass, namespace, nowMs)
  }

  passes(): Promise<void>[] {
    return [...this.#passes.values()].flatMap(({ done }) => done ?? [])
  }

  stop(): void {
    this.#isStopped = true
    for (const { controller, timer } of this.#passes.values()) {
      controller.abort()
      timer?.cancel()
    }
  }

  async #run(pruning: Pruning<V>, pass: Pass, namespace: string, nowMs: number): Promise<void> {
    const { signal } = pass.controller
    this.#expectReply(pass)
    try {
      for (let isDone = false; !isDone;)
        isDone = await unlessAborted(this.#sweep(pruning, pass, namespace, nowMs), signal)
    } catch (error) {
      if (this.#isStopped) return
      const problem = signal.aborted ? 'the server did not reply' : stripLocation(errorMessage(error), this.#location)
      pass.controller.abort()
      this.#warn(
        'HOLDFAST_PRUNE_FAILED',
        `Could not delete unused entries from ${this.#location}, so they may accumulate: ${problem}. ` +
          'Check the permissions to list and delete them.',
      )
    }
    pass.timer?.cancel()
    if (this.#isStopped) return
    const pauseMs = Math.min(Math.max(pass.wastedMs * PAUSE.perWastedMs, PAUSE.minMs), PAUSE.maxMs)
    pass.timer = this.#environment.clock.timer(pauseMs, () => this.#passes.delete(namespace))
  }

  /** Goes through the pages. Returns false if it must start over, because another process has outdated them. */
  async #sweep(pruning: Pruning<V>, pass: Pass, namespace: string, nowMs: number): Promise<boolean> {
    const { clock } = this.#environment
    let read: CasListing<V>['nextPage'] = (signal) => pruning.list(namespace, nowMs, signal)
    for (let left = 0; read && this.#mayContinue(pass);) {
      const startedAt = clock.now()
      const listing: CasListing<V> = await read(pass.controller.signal)
      const readMs = clock.now() - startedAt
      this.#expectReply(pass)
      // `left` counts the entries that remain on earlier pages. If there are many, starting over would cost too much.
      const maxMisses = left <= MAX_REREAD ? MAX_MISSES : Number.POSITIVE_INFINITY
      const { deleted, missed } = await this.#deleteDue(pruning, pass, this.#decode(namespace, listing), maxMisses)
      // Many misses mean that another process is pruning too, and that this listing is outdated. If this process still
      // deleted something, it starts over with a new listing. Otherwise it ends its pass, and the other one finishes.
      if (missed >= maxMisses) return deleted === 0
      if (deleted < PAUSE.usefulPage) pass.wastedMs += readMs
      left += listing.entries.length - deleted - missed
      read = listing.nextPage
    }
    return true
  }

  /** The order is random, so that processes that have read the same page delete different entries. */
  async #deleteDue(pruning: Pruning<V>, pass: Pass, page: Page<V>, maxMisses: number) {
    const due = page.filter(
      ([, { state, now, version, isForeign }]) =>
        !isForeign && version !== undefined && (state.deleteAfter ?? now) < now,
    )
    const counts = { deleted: 0, missed: 0, kept: 0 }
    const work = async () => {
      while (due.length > 0 && counts.missed < maxMisses && this.#mayContinue(pass)) {
        const index = Math.floor(this.#environment.random.next() * due.length)
        const [key, { version }] = due[index] as Page<V>[number]
        due.copyWithin(index, -1).pop()
        const outcome = await pruning.delete(key, version as V, pass.controller.signal)
        counts[outcome]++
        if (outcome !== 'kept') this.#expectReply(pass)
      }
    }
    await Promise.all(Array.from({ length: CONCURRENCY }, work))
    return counts
  }

  #mayContinue({ controller, createdAt }: Pass): boolean {
    return !controller.signal.aborted && this.#environment.clock.now() < createdAt + QUIET_MS
  }

  /** Waits in two halves, because the work of the lease that started the pass may block the process for one of them. */
  #expectReply(pass: Pass): void {
    if (pass.controller.signal.aborted) return
    pass.timer?.cancel()
    const { clock } = this.#environment
    pass.timer = clock.timer(REPLY_MS / 2, () => {
      pass.timer = clock.timer(REPLY_MS / 2, () => pass.controller.abort(), { afterIo: true })
    })
  }
}
