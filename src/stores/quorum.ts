import { StoreError } from '../errors.js'
import { systemEnvironment } from '../runtime/environment.js'
import type { CallOptions, Store } from '../store.js'
import { cancellationOf, cancelledError } from '../util/cancellation.js'
import { Bid } from './quorum/bid.js'
import { Board } from './quorum/board.js'
import { inspect, list, probe, revoke } from './quorum/looking.js'
import { Members } from './quorum/members.js'
import { checked, type QuorumOptions } from './quorum/options.js'
import { release } from './quorum/release.js'
import { renew } from './quorum/renewal.js'
import { traitsOf } from './quorum/traits.js'
import { watch } from './quorum/watch.js'

export type { QuorumOptions } from './quorum/options.js'

/**
 * Redlock over any stores: a key is held by whoever is granted it by a majority of the members, so that a lease outlives the loss
 * of a minority. Each member must be a server of its own, sharing nothing with the others (no replicas of one another).
 *
 * Exclusive unless clocks are moved, or memories lost, on more members than the holder has beyond a majority; fences grow through
 * both. See `docs/stores/quorum.md`. Closes the members when it is closed.
 * @throws TypeError for members that cannot form a quorum, and for unknown options.
 */
export function quorumStore(members: readonly Store[], options: QuorumOptions = {}): Store {
  const { fencing, memberTimeoutMs, environment = systemEnvironment() } = checked(members, options)
  const isFenced = fencing !== 'none'
  const traits = traitsOf(members, isFenced)
  const board = new Board(new Members(members, environment), environment, isFenced, memberTimeoutMs)
  const name = `quorum(${members.map((member) => member.name).join(',')})`
  let isClosed = false

  const refusal = (call: CallOptions): Error | null => {
    const cancellation = cancellationOf(call)
    if (isClosed) return new StoreError(`${name}: the store is closed`, 'none')
    if (cancellation.aborted) return cancelledError(cancellation)
    return board.members.refusal
  }
  const ask = <T>(call: CallOptions, question: () => Promise<T>, ttlMs?: number): Promise<T> => {
    const refused = refusal(call)
    if (refused) return Promise.reject(refused)
    return board.members.met(board.patienceMs(ttlMs) / 2)?.then(question) ?? question()
  }

  const store: Store = {
    name,
    location: `the quorum of ${members.map((member) => member.location ?? member.name).join(', ')}`,
    traits,
    acquire: (claim, call) => ask(call, () => new Bid(board, claim, call).run(), claim.ttlMs),
    renew: (held, call) => ask(call, () => renew(board, held, call), held.ttlMs),
    release: (ref, call) => ask(call, () => release(board, ref, call)),
    inspect: (key, call) => ask(call, () => inspect(board, key, call)),
    probe: (call) => ask(call, () => probe(board, traits)),
    onWarning(listener) {
      const subscriptions = members.map((member) => member.onWarning?.(listener))
      return () => {
        for (const unsubscribe of subscriptions) unsubscribe?.()
      }
    },
    /** What was lost is given back first, so that it does not stand in the way of others. */
    async close() {
      if (isClosed) return
      isClosed = true
      await board.settled()
      await Promise.all(members.map((member) => member.close()))
    },
  }
  const all = (member: 'list' | 'revoke' | 'watch') => members.every((each) => each[member] !== undefined)
  if (all('revoke')) store.revoke = (key, how, call) => ask(call, () => revoke(board, key, how, call))
  if (all('watch')) store.watch = (ref, onHint, call) => ask(call, () => watch(board, ref, onHint, call))
  if (all('list')) {
    store.list = async function* (namespace, prefix, call) {
      yield* await ask(call, async () => list(board, namespace, prefix, call))
    }
  }
  return store
}
