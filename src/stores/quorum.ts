import { systemEnvironment } from '../runtime/environment.js'
import type { AcquireOutcome, CallOptions, Claim, Store } from '../store.js'
import type { AllowUndefined } from '../util/allow-undefined.js'
import { cancellationOf, cancelledError } from '../util/cancellation.js'
import { countOpen } from '../util/open-layouts.js'
import { explainTimeout } from '../util/timeout-error.js'
import type { MemberCall } from '../util/trial.js'
import { rejectUrl } from '../util/wrong-argument.js'
import { QuorumAcquire } from './quorum/acquire.js'
import { inspect, list, probe, revoke, revokeGrant } from './quorum/admin.js'
import { adopt, detach } from './quorum/adoption.js'
import { QuorumContext } from './quorum/context.js'
import { QuorumLayoutCheck } from './quorum/layout-check.js'
import { Members } from './quorum/members.js'
import {
  combineTraits,
  combineTtlAdvice,
  combineTuning,
  type QuorumOptions,
  validateOptions,
} from './quorum/options.js'
import { listRecords, peekRecord, readRecord, writeRecord } from './quorum/records.js'
import { release } from './quorum/release.js'
import { renew } from './quorum/renew.js'
import { watch } from './quorum/watch.js'
import { closedError } from './shared/outcomes.js'

export type { QuorumOptions } from './quorum/options.js'

/**
 * Creates a store that runs Redlock, with fencing tokens, over 3 to 15 member stores. A caller holds a key when a
 * majority of the members has granted it. Members must be independent servers, not replicas of each other. Closing
 * the store closes the members.
 *
 * **Members.** The members can be any mixture of Redis, etcd, PostgreSQL and MySQL. The URL of a PostgreSQL or
 * MySQL member must name `locks`, and `holdfast run` needs `locks=table`. A Redis member must report its `run_id` in
 * `INFO`, which Upstash and Dragonfly do not.
 *
 * The TTL should be at least 50 times the round trip to the members. With a round trip of 100 ms, use at least 5 s.
 *
 * **Safety.** Mutual exclusion holds while a majority still has the lease. A member can drop it early if its clock
 * jumps, or if it loses its data and skips the restart grace period. See `docs/stores/quorum.md`.
 *
 * A member skips the grace period if it has `trustRestart`, and a promoted replica does not always wait for as long. In
 * either case, keep the members' clocks within milliseconds of each other, or a new holder can get a lower token than
 * the last.
 *
 * The tokens are ahead of the clock if `fenceFloor` is above the current Unix time in microseconds, if a PostgreSQL or
 * MySQL member has ever failed over to a replica, or if a member uses PostgreSQL's session locks, whose tokens are
 * always 19 hours ahead. Even one member that loses its data can then make tokens go back, so use only members that
 * keep their data through a restart, such as durable Redis servers. To replace such a member with an empty server,
 * follow "Restoring a backup" in `docs/stores/changing-stores.md`.
 *
 * **Competing callers.** If several callers ask for a free key at the same moment, each may get only some of the votes.
 * The quorum normally picks a winner, but occasionally it refuses them all. A caller that waits simply tries again. So
 * if one of the callers must get the key, use `run()`, which by default waits without a limit, instead of `tryRun()`.
 *
 * Callers that wait for a key queue at one of the members. A call that does not wait, such as `tryRun()`, can overtake
 * them, and so can other callers while a member is down.
 *
 * **Redis Clusters as members.** Each member can be a separate Redis Cluster, which divides the keys between its
 * masters. Give the masters no replicas, because a promoted replica could lack leases and the records of jobs. Use at
 * least three masters, and set `cluster-require-full-coverage no`, so that a failed master costs its Cluster the vote
 * only for that master's keys. Restart or reshard only one Cluster at a time, and let its grace period end before you
 * go on to the next.
 *
 * A Cluster's grace period starts when a client next uses the quorum, which can be long after the restart or
 * resharding. If only occasional jobs use the quorum, let each wait for a minute, for example with `waitMs: 60_000` in
 * `once()`.
 *
 * @throws TypeError if the members cannot form a quorum or an option is unknown.
 * @example
 * ```ts
 * import { createLeases } from 'holdfast'
 * import { quorumStore } from 'holdfast/quorum'
 * import { redisStore } from 'holdfast/redis'
 * import { Redis } from 'ioredis'
 *
 * const urls = ['redis://redis-1', 'redis://redis-2', 'redis://redis-3']
 * const clients = urls.map((url) => new Redis(url))
 * const members = clients.map((client) => redisStore(client))
 * const leases = createLeases(quorumStore(members))
 * await leases.run('report', (lease) => console.log(lease.fence))
 * await leases.close()
 * await Promise.all(clients.map((client) => client.quit()))
 * ```
 */
export function quorumStore(members: readonly Store[], options: AllowUndefined<QuorumOptions> = {}): Store {
  rejectUrl('quorumStore', members)
  const { fencing, memberTimeoutMs, environment = systemEnvironment() } = validateOptions(members, options)
  const isFenced = fencing !== 'none'
  const traits = combineTraits(members, isFenced)
  const context = new QuorumContext(new Members(members, environment), environment, isFenced, memberTimeoutMs)
  const name = `quorum(${members.map((member) => member.name).join(',')})`
  const layout = new QuorumLayoutCheck(context)
  // A quorum of one has the layout of a single server.
  const uncount = countOpen('member', members.length > 1 ? layout.redisMembers : 0)
  let isClosed = false
  let longestTtlMs = 0

  const preconditionError = (call: CallOptions): Error | null => {
    const cancellation = cancellationOf(call)
    if (isClosed) return closedError(name)
    if (cancellation.aborted) return cancelledError(cancellation)
    return context.members.duplicateError
  }
  const run = <T>(call: CallOptions, operation: (now: number) => Promise<T>, ttlMs?: number): Promise<T> => {
    const error = preconditionError(call)
    if (error) return Promise.reject(error)
    if (ttlMs !== undefined && ttlMs > longestTtlMs) longestTtlMs = ttlMs
    const now = environment.clock.now()
    const probing = context.members.ensureProbed(context.timeoutMs(ttlMs), now, ttlMs !== undefined)
    return probing ? probing.then(() => run(call, operation, ttlMs)) : operation(now)
  }
  const acquire = (claim: Claim, call: CallOptions): Promise<AcquireOutcome> => {
    const attempt = (now: number) => new QuorumAcquire(context, claim, call, now).run()
    if (layout.admits(claim)) return run(call, attempt, claim.ttlMs)
    const deadline = environment.clock.now() + (call.timeoutMs ?? Number.POSITIVE_INFINITY)
    return run(call, () => layout.check(claim, deadline, () => run(call, attempt, claim.ttlMs)), claim.ttlMs)
  }
  const memberFor = ({ memberIndex }: MemberCall) => (memberIndex === undefined ? undefined : members[memberIndex])
  // The member may be a quorum itself.
  const unrouted = (call: CallOptions): MemberCall => ({ ...call, memberIndex: undefined })

  const store: Store = {
    name,
    explainTimeout() {
      const member = members.find(explainTimeout)
      return member && `${member.location ?? member.name}: ${explainTimeout(member)}`
    },
    location: `the quorum of ${members.map((member) => member.location ?? member.name).join(', ')}`,
    traits,
    tuning: combineTuning(members),
    ttlAdvice: combineTtlAdvice(members),
    acquire: (claim, call) => memberFor(call)?.acquire(claim, unrouted(call)) ?? acquire(claim, call),
    renew: (held, call) =>
      memberFor(call)?.renew(held, unrouted(call)) ?? run(call, () => renew(context, held, call), held.ttlMs),
    release: (ref, call) =>
      memberFor(call)?.release(ref, unrouted(call)) ?? run(call, (now) => release(context, ref, call, now)),
    inspect: (key, call) => run(call, () => inspect(context, key, call)),
    probe: (call) => memberFor(call)?.probe(unrouted(call)) ?? run(call, () => probe(context, traits)),
    onWarning(listener) {
      const subscriptions = members.map((member) => member.onWarning?.(listener))
      subscriptions.push(context.members.mismatch.warnings.subscribe(listener))
      return () => {
        for (const unsubscribe of subscriptions) unsubscribe?.()
      }
    },
    async close() {
      if (isClosed) return
      isClosed = true
      // Finish pending releases first, or their grants would block other callers until they expire.
      await context.background.drain(environment.clock, Math.min(context.timeoutMs(), longestTtlMs || Infinity))
      await Promise.all(members.map((member) => member.close())).finally(uncount)
    },
  }
  const allSupport = (method: keyof Store) => members.every((member) => member[method] !== undefined)
  if (allSupport('plainKeyOf')) store.plainKeyOf = (key) => members[0]?.plainKeyOf?.(key)
  if (allSupport('revoke')) store.revoke = (key, mode, call) => run(call, () => revoke(context, key, mode, call))
  if (allSupport('revokeGrant'))
    store.revokeGrant = (key, fence, call) => run(call, () => revokeGrant(context, key, fence, call))
  if (allSupport('watch')) store.watch = (ref, onHint, call) => run(call, () => watch(context, ref, onHint, call))
  if (allSupport('readRecord') && allSupport('writeRecord')) {
    store.readRecord = (held, call) => run(call, () => readRecord(context, held, call), held.ttlMs)
    store.writeRecord = (held, record, call) => run(call, () => writeRecord(context, held, record, call), held.ttlMs)
  }
  if (allSupport('peekRecord') && allSupport('listRecords')) {
    store.peekRecord = (key, call) => run(call, () => peekRecord(context, key, call))
    store.listRecords = async function* (filter, call) {
      yield* await run(call, () => listRecords(context, filter, call))
    }
  }
  if (allSupport('adopt')) {
    store.detach = (held, call) => run(call, () => detach(context, held, call), held.ttlMs)
    store.adopt = (adoption, call) => run(call, () => adopt(context, adoption, call), adoption.ttlMs)
  }
  if (allSupport('list')) {
    store.list = async function* (namespace, prefix, call) {
      yield* await run(call, async () => list(context, namespace, prefix, call))
    }
  }
  return store
}
