/** What people ask: who holds what, who waits, and to have it back. */

import type { Clock } from '../../runtime/environment.js'
import type { Cancellation, Holding, Key, RevokeOutcome } from '../../store.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import type { Client } from './client.js'
import { type Facts, factsIn, fenceOf, isLease, written } from './entries.js'
import type { KeySpace } from './keys.js'
import { int } from './protobuf.js'
// biome-ignore format: a list
import {
  type Entry, foundIn, look, modifiedAt, outcomeIn, put, type Range, remove, transaction,
} from './requests.js'

const PAGE = 1_000
const AT_ONCE = 100

interface Seen {
  readonly entry: Entry
  readonly facts: Facts
}

export class Operator {
  readonly #client: Client
  readonly #clock: Clock
  readonly #space: KeySpace

  constructor(client: Client, clock: Clock, space: KeySpace) {
    this.#client = client
    this.#clock = clock
    this.#space = space
  }

  async inspect(key: Key, signal: Cancellation): Promise<Holding | null> {
    return this.#holding(key, await this.#all(this.#space.lease(key).all, signal), signal)
  }

  async *list(namespace: string, prefix: string, signal: Cancellation): AsyncIterable<Holding> {
    const byName = new Map<string, Entry[]>()
    for (const entry of await this.#all(this.#space.leases(namespace, prefix), signal)) {
      const name = this.#space.nameIn(namespace, entry.key)
      // Garbage at one key must not hide the others.
      if (name === null || !isLease(entry)) continue
      const entries = byName.get(name)
      if (entries) entries.push(entry)
      else byName.set(name, [entry])
    }
    const names = [...byName].sort(([a], [b]) => (a < b ? -1 : 1))
    // The time that each has left is asked for one by one.
    for (let at = 0; at < names.length; at += AT_ONCE) {
      const some = names.slice(at, at + AT_ONCE)
      const holdings = await Promise.all(
        some.map(([name, entries]) => this.#holding({ namespace, name }, entries, signal)),
      )
      yield* holdings.filter((holding) => holding !== null)
    }
  }

  async revoke(key: Key, force: boolean, signal: Cancellation): Promise<RevokeOutcome> {
    const { all, kept } = this.#space.lease(key)
    for (let attempts = 1; ; attempts++) {
      const first = firstOf(await this.#all(all, signal))
      if (!first) return { kind: 'absent' }
      const { entry, facts } = first
      if (!force && (facts.state === 'revoked' || facts.state === 'kept')) return { kind: 'refusing' }
      // Who is next does not hold it yet, and would leave what is marked behind.
      if (!force && facts.state === 'waiting') return { kind: 'absent' }
      const fence = fenceOf(entry, facts)
      const step = force
        ? [remove({ key: entry.key }), ...(facts.state === 'kept' ? [] : [remove(kept)])]
        : [put(entry.key, written({ ...facts, state: 'revoked', fence }), null)]
      const asked = transaction({ when: [modifiedAt(entry.key, entry.modified)], steps: step })
      const { succeeded } = outcomeIn(await this.#client.ask('KV/Txn', asked, signal))
      if (succeeded) return { kind: force ? 'freed' : 'refusing' }
      await pauseAfterConflict(this.#clock, attempts)
    }
  }

  async #all(range: Range, signal: Cancellation): Promise<Entry[]> {
    const entries: Entry[] = []
    for (let key = range.key; ; ) {
      const page = foundIn(await this.#client.ask('KV/Range', look({ ...range, key, limit: PAGE }), signal))
      entries.push(...page)
      if (page.length < PAGE) return entries
      key = `${page.at(-1)?.key}\u0000`
    }
  }

  async #holding({ namespace, name }: Key, entries: readonly Entry[], signal: Cancellation): Promise<Holding | null> {
    const first = firstOf(entries)
    if (!first) return null
    const { entry, facts } = first
    const answer = await this.#client.ask('Lease/LeaseTimeToLive', int(1, entry.lease), signal)
    const seconds = Number(answer.int(3))
    const waiting = seenIn(entries).filter((seen) => seen.facts.state === 'waiting' && seen.entry !== entry)
    return {
      namespace,
      key: name,
      fence: fenceOf(entry, facts),
      // Who is first in line is about to have it.
      state: facts.state === 'waiting' ? 'held' : facts.state,
      ...(facts.label !== undefined && { label: facts.label }),
      heldForMs: Math.max(0, this.#clock.wall() - facts.since),
      ...(seconds > 0 && { remainingMs: seconds * 1000 }),
      waiters: waiting.map((seen) => seen.facts.label ?? '?'),
    }
  }
}

const seenIn = (entries: readonly Entry[]): Seen[] =>
  [...entries].sort((a, b) => Number(a.created - b.created)).map((entry) => ({ entry, facts: factsIn(entry) }))

/** Who has the lease: its holder, whoever kept it taken, or who is next. */
function firstOf(entries: readonly Entry[]): Seen | undefined {
  const seen = seenIn(entries)
  const of = (...states: readonly string[]) => seen.find(({ facts }) => states.includes(facts.state))
  return of('held', 'revoked') ?? of('kept') ?? seen[0]
}
