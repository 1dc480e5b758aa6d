import { StoreError } from '../../errors.js'
import type { Environment } from '../../runtime/environment.js'
import type {
  AcquireOutcome,
  Adoption,
  CallOptions,
  Claim,
  ClaimRef,
  HeldRef,
  Holding,
  Key,
  LossReason,
  RecordFilter,
  ReleaseOptions,
  ReleaseOutcome,
  RenewOutcome,
  RevokeOutcome,
  Store,
  StoreTraits,
  WriteRecordOutcome,
} from '../../store.js'
import { deferred } from '../../util/async.js'
import { BoundedMap } from '../../util/bounded-map.js'
import { unlessAborted } from '../../util/cancellation.js'
import { isDamagedRecord, markDamaged, type StandInFilter } from '../../util/damaged-record.js'
import { markPermanent } from '../../util/permanent-error.js'
import { Steps } from '../../util/steps.js'
import { sha256 } from '../shared/key-hash.js'
import { keyId } from '../shared/key-id.js'
import { EXPIRING_TRAITS } from '../shared/options.js'
import { ABSENT, RELEASED } from '../shared/outcomes.js'
import { ReadAhead } from '../shared/read-ahead.js'
import { listedValues, matchesName } from '../shared/record-listing.js'
import type { CasBackend } from './backend.js'
import { type Decide, Entries } from './entries.js'
import { filterFor, micros, type Snapshot, type State, type StoredLease, toHolding } from './entry.js'
import { Floors } from './floors.js'
import { Turns } from './turns.js'

const TRAITS: StoreTraits = {
  ...EXPIRING_TRAITS,
  order: 'none',
  wakeup: 'poll',
  ttlMinMs: 100,
  ttlMaxMs: 2 ** 31 - 1,
}
const TUNING = { maxCalls: 64, maxRenewals: 128, maxWaitersPerKey: 1, maxPollMs: 1_000, handsOver: true }
/** The longest time for which an unanswered call delays its holder's next one. */
const STALL_MS = 1_000
const MAX_UNSETTLED = 1_024

type Lost = Extract<RenewOutcome, { kind: 'lost' }>

/** A token from an unconfirmed guess of the time. */
interface GuessedToken {
  readonly fence: string
  /** How far ahead of the clock it must be. */
  readonly aheadMs: number
  /** Set once a request has chosen another token, whether or not its write has arrived. */
  isReplaced?: true
}

const lost = (reason: LossReason): Lost => ({ kind: 'lost', reason })
const highest = (...all: bigint[]): string =>
  String(all.reduce((top: bigint, next: bigint) => (next > top ? next : top)))

/** The time from which a write that is sent now counts its durations. */
const startOf = ({ now, guess }: Snapshot): number => guess?.executesBy() ?? now

const countedFrom = (lease: StoredLease, time: number): StoredLease => ({
  ...lease,
  countsFrom: Math.max(lease.countsFrom ?? 0, Math.ceil(time)),
})

/** Returns why the caller does not hold the lease, or `undefined` if it does. */
function lossOf({ lease }: State, fence: bigint, ...owners: string[]): Lost | undefined {
  if (!lease || lease.owner === null) return lost('missing')
  if (lease.fence !== String(fence) || !owners.map(sha256).includes(lease.owner)) return lost('taken')
  return lease.revoked && lost('revoked')
}

export function createCasStore<V>(backend: CasBackend<V>, environment: Environment, maxSkewMs: number): Store {
  const entries = new Entries(backend, environment, maxSkewMs)
  const { marginMs } = entries
  const floors = new Floors(entries, backend.location)
  const turns = new Turns(entries, environment, backend.clockResolutionMs)
  const traits = { ...TRAITS, listsNames: backend.list !== undefined }
  /** The owners whose acquire request may still take effect. */
  const unsettled = new BoundedMap<string, true>(MAX_UNSETTLED)
  /** By owner. */
  const guessedTokens = new BoundedMap<string, GuessedToken>(MAX_UNSETTLED)
  /** The releases in flight, by key. */
  const releases = new Map<string, { readonly done: Promise<void>; readonly hasSuccessor: boolean }>()
  /** The end of each owner's latest call. */
  const latestCalls = new Map<string, Promise<void>>()
  const after = (now: number, ms: number) => Math.ceil(now + ms + marginMs)

  /** Runs one owner's changes in order. Otherwise a series of record writes could beat a renewal in every round. */
  async function inOrder<T>(
    { key, owner }: ClaimRef,
    call: CallOptions,
    mayGuess: boolean,
    decide: Decide<T>,
  ): Promise<T> {
    const previous = latestCalls.get(owner)
    const { promise, resolve } = deferred()
    const mine = previous ? previous.then(() => promise) : promise
    latestCalls.set(owner, mine)
    void mine.then(() => latestCalls.get(owner) === mine && latestCalls.delete(owner))
    try {
      if (previous) await unlessAborted(previous, call.signal)
      const timer = environment.clock.timer(Math.min(STALL_MS, (call.timeoutMs ?? 2 * STALL_MS) / 2), resolve)
      return await entries.update(key, call, decide, mayGuess).finally(() => timer.cancel())
    } finally {
      resolve()
    }
  }

  async function acquire(claim: Claim, call: CallOptions): Promise<AcquireOutcome> {
    const { key, label, ttlMs } = claim
    const owner = sha256(claim.owner)
    const release = releases.get(keyId(key))
    const contender = turns.open(key, claim.queue, release !== undefined, call)
    const seen = floors.highestSeen(key)
    let onGranted: ((fence: bigint) => void) | undefined
    let guessed: GuessedToken | undefined
    const grant = (snapshot: Snapshot, lease: StoredLease, change?: Partial<State>) => {
      const { state, guess, version } = snapshot
      unsettled.set(claim.owner, true)
      const aheadMs = version === undefined ? marginMs : 0
      if (guess) guessedTokens.set(claim.owner, { fence: lease.fence, aheadMs })
      guessed = guessedTokens.get(claim.owner)
      const fence = BigInt(lease.fence)
      const countsFrom = startOf(snapshot)
      const endsAt = after(countsFrom, Math.max(ttlMs + claim.lockDelayMs, claim.minHoldMs))
      const freeAt = Math.max(state.lease ? state.freeAt : 0, endsAt)
      return {
        // The write succeeds only if the entry, and so its record, is still as it was seen.
        result: { kind: 'granted', fence, ttlMs, ...(claim.readAhead && { records: [valuesOf(state)] }) } as const,
        change: {
          counter: highest(BigInt(state.counter), fence),
          lease: countedFrom(lease, countsFrom),
          freeAt,
          ...change,
        },
        countsFrom,
      }
    }
    /** A token from a wrong guess can be below those of a deleted entry. It may change until a call has returned it. */
    const repeatGrant = (snapshot: Snapshot, lease: StoredLease) => {
      guessed = guessedTokens.get(claim.owner)
      if (guessed?.fence !== lease.fence) return grant(snapshot, lease)
      const fence = highest(BigInt(lease.fence), micros(snapshot.now + guessed.aheadMs))
      if (fence !== lease.fence) guessed.isReplaced = true
      return grant(snapshot, { ...lease, fence, grantedAt: snapshot.now })
    }
    const decide: Decide<AcquireOutcome> = async (snapshot) => {
      const { state, now } = snapshot
      const { lease } = state
      if (lease && snapshot.guess) return undefined
      floors.remember(key, BigInt(state.counter), now)
      if (lease?.owner === owner && !lease.revoked) return repeatGrant(snapshot, lease)
      await contender.observe(snapshot)
      if (lease) {
        const retryAfterMs = contender.retryAfter(state.freeAt > now ? state.freeAt - now : TUNING.maxPollMs)
        const holder = lease.label !== undefined && { holder: lease.label }
        return {
          result: { kind: 'held', queued: false, ...holder, ...(Number.isFinite(retryAfterMs) && { retryAfterMs }) },
        }
      }
      const taken = await contender.take(snapshot)
      if (taken && 'kind' in taken) return { result: taken }
      const next = BigInt(highest(BigInt(state.counter) + 1n, claim.fenceFloor, micros(now)))
      const fence = highest(next, seen + 1n)
      onGranted = (granted) => {
        if (next <= seen) floors.warnOfRepeat(key, seen)
        floors.remember(key, granted, now)
        if (snapshot.version === undefined) floors.onCreated(granted, now)
        floors.publish(claim.fenceFloor, now)
      }
      return taken && grant(snapshot, { owner, fence, label, grantedAt: now }, { turn: taken })
    }
    if (release && (claim.queue || release.hasSuccessor)) await unlessAborted(release.done, call.signal)
    const outcome = await entries.update(key, call, decide, !guessedTokens.has(claim.owner))
    if (outcome.kind === 'granted' && guessed?.isReplaced && guessed.fence === String(outcome.fence))
      throw new StoreError(`${backend.location}: a retry of this request has replaced its fencing token`, 'unknown')
    unsettled.delete(claim.owner)
    guessedTokens.delete(claim.owner)
    if (outcome.kind !== 'granted') return outcome
    contender.onGranted()
    onGranted?.(outcome.fence)
    return outcome
  }

  /** Renews the lease, and gives it to `newOwner`. */
  function extend(
    held: HeldRef,
    { newOwner, label }: Pick<Adoption, 'newOwner' | 'label'>,
    call: CallOptions,
    isAdoption = false,
  ) {
    const { fence, ttlMs } = held
    let previousFreeAt = Number.POSITIVE_INFINITY
    const decide: Decide<RenewOutcome> = (snapshot, isOwnWrite) => {
      const { state } = snapshot
      const countsFrom = startOf(snapshot)
      const loss = lossOf(state, fence, held.owner, newOwner)
      if (loss) return { result: loss }
      // The guessed write may have revived a lease that had expired, so it is taken back.
      if (isOwnWrite && previousFreeAt <= snapshot.earliest)
        return { result: lost('missing'), change: { lease: undefined, freeAt: previousFreeAt } }
      previousFreeAt = state.freeAt
      const lease = state.lease as StoredLease
      const owner = sha256(newOwner)
      const next = owner === lease.owner ? lease : { ...lease, owner, countsFrom: undefined }
      return {
        result: { kind: 'renewed', fence, ttlMs },
        change: {
          lease: countedFrom({ ...next, label: label ?? lease.label }, countsFrom),
          freeAt: Math.max(owner === lease.owner ? state.freeAt : 0, after(countsFrom, ttlMs + held.lockDelayMs)),
          counter: highest(BigInt(state.counter), held.fenceFloor),
        },
        countsFrom,
      }
    }
    // An adoption can shorten the lease, so it needs the real time.
    return inOrder(
      held,
      call,
      newOwner === held.owner,
      isAdoption ? entries.onCurrentState(held.key, call, decide) : decide,
    )
  }

  async function release(ref: ClaimRef, call: ReleaseOptions): Promise<ReleaseOutcome> {
    const { keepMs = 0, hasSuccessor = false } = call
    // After a write, a copy of it is the likely reason why the lease is gone, unless it was one request on a guess.
    let result: ReleaseOutcome = ABSENT
    const onRepeated = () => {
      result = RELEASED
    }
    // A tombstone has no owner who could correct its time.
    const releasing = inOrder<ReleaseOutcome>(ref, call, keepMs === 0, ({ state: { lease }, now, guess }) => {
      // A new version makes the acquire request fail if it still arrives.
      if (!lease && unsettled.has(ref.owner) && result === ABSENT) return { result, change: {} }
      if (lease?.owner !== sha256(ref.owner)) return { result }
      if (!guess) result = RELEASED
      if (keepMs > 0)
        return {
          result,
          change: { lease: { ...lease, owner: null, countsFrom: undefined }, freeAt: after(now, keepMs) },
        }
      return { result: RELEASED, change: { lease: undefined, freeAt: now }, onRepeated }
    })
    const id = keyId(ref.key)
    const done = latestCalls.get(ref.owner) as Promise<void>
    releases.set(id, { done, hasSuccessor })
    void done.then(() => releases.get(id)?.done === done && releases.delete(id))
    const outcome = await releasing
    unsettled.delete(ref.owner)
    guessedTokens.delete(ref.owner)
    return outcome
  }

  function revoke(key: Key, call: CallOptions, force: boolean, onlyFence?: bigint): Promise<RevokeOutcome> {
    const result = { kind: force ? 'freed' : 'refusing' } as const
    let target: string | undefined
    const decide: Decide<RevokeOutcome> = ({ state: { lease }, now, isForeign }) => {
      // A later round must not revoke the next holder.
      if (!lease || lease.fence !== (target ?? lease.fence)) return { result: target && force ? result : ABSENT }
      if (onlyFence !== undefined && BigInt(lease.fence) !== onlyFence) return { result: ABSENT }
      if (isForeign) {
        const holder = JSON.stringify(lease.label ?? 'unknown')
        const message = `${backend.location}: the holder (${holder}) does not use holdfast, so it cannot be revoked`
        throw markPermanent(new StoreError(message, 'none'))
      }
      target = lease.fence
      if (force) return { result, change: { lease: undefined, freeAt: now } }
      return lease.revoked ? { result } : { result, change: { lease: { ...lease, revoked: true } } }
    }
    return entries.update(key, call, entries.onCurrentState(key, call, decide))
  }

  const listing: Pick<Store, 'list' | 'listRecords'> = {
    async *list(namespace, prefix, call) {
      const holdings: Holding[] = []
      for await (const page of entries.pages(namespace, call, filterFor(namespace, [prefix], '"lease":{')))
        for (const [key, snapshot] of page) {
          const holding = key.name.startsWith(prefix) && toHolding(key, snapshot, marginMs)
          if (holding) holdings.push(holding)
        }
      yield* await new Steps(call, environment.clock).sort(holdings, ({ key }) => key)
    },
    async *listRecords(filter: RecordFilter & StandInFilter, call) {
      const { namespace, namePrefixes = [''], nameIncludes, valuePrefix, standIn } = filter
      const text = standIn
        ? JSON.stringify(nameIncludes).slice(1)
        : `"record":{"value":${JSON.stringify(valuePrefix).slice(0, -1)}`
      for await (const page of entries.pages(namespace, call, filterFor(namespace, namePrefixes, text)))
        for (const [{ name }, { state }] of page)
          if (matchesName(name, filter)) yield* listedValues(name, valuesOf(state), filter)
    },
  }
  const valuesOf = ({ record }: State) => (record ? [record.value] : [])

  const readAhead = new ReadAhead()
  return {
    name: backend.name,
    location: backend.location,
    traits,
    tuning: { ...TUNING, ...backend.tuning },
    acquire: (claim, call) => readAhead.keep(claim, acquire(claim, call)),
    renew: (held, call) => extend(held, { newOwner: held.owner }, call),
    adopt: (adoption, call) => extend(adoption, adoption, call, true),
    release(ref, call) {
      readAhead.forget(ref.owner)
      return release(ref, call)
    },
    revoke: (key, { force }, call) => revoke(key, call, force),
    revokeGrant: (key, fence, call) => revoke(key, call, true, fence),
    async inspect(key, call) {
      const snapshot = await entries.read(key, call)
      if (backend.checkLocation && snapshot.version === undefined)
        await entries.query(call, async (signal) => backend.checkLocation?.(signal))
      return toHolding(key, snapshot, marginMs)
    },
    ...(backend.list && listing),
    peekRecord: (key, call) =>
      readAhead.peek(key, call, () =>
        entries.read(key, call).then(
          ({ state }) => valuesOf(state),
          (error) => Promise.reject(isDamagedRecord(error?.cause) ? markDamaged(error) : error),
        ),
      ),
    readRecord: (held, call) =>
      readAhead.read(held, call, async () => {
        const { state } = await entries.read(held.key, call)
        return lossOf(state, held.fence, held.owner) ?? { kind: 'read', values: valuesOf(state) }
      }),
    writeRecord(held, { value, retainMs }, call) {
      readAhead.forget(held.owner)
      return inOrder<WriteRecordOutcome>(held, call, true, (snapshot) => {
        const loss = lossOf(snapshot.state, held.fence, held.owner)
        if (loss) return { result: loss }
        const countsFrom = startOf(snapshot)
        const record = { value, until: after(countsFrom, retainMs) }
        return { result: { kind: 'written' }, change: { record }, countsFrom }
      })
    },
    async probe(call) {
      const { time } = await entries.read({ namespace: '', name: 'probe' }, call)
      const checks = await Promise.all([
        call.incidentsOnly ? [] : entries.query(call, async (signal) => (await backend.check?.(signal)) ?? []),
        call.brief || call.incidentsOnly ? [] : floors.findings(call),
      ])
      const findings = [...checks.flat(), ...entries.clocks.findings(time)]
      const id = backend.location
      return { id, anonymous: true, incarnation: id, serverTimeMs: time.nowMs, traits, findings }
    },
    onWarning(listener) {
      const stops = [entries.warnings.subscribe(listener), backend.onWarning?.(listener)]
      return () => {
        for (const stop of stops) stop?.()
      }
    },
    close: () => entries.close(),
  }
}
