/**
 * Runs contenders for one key while proxies inject random delays, losses, resets and half-open connections. The seed
 * and round number determine the faults, but timing is real, so runs are not exactly reproducible.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { SeededRandom } from '../../../lab/simulation/index.js'
import { createLeases, type Lease, type LeaseLostError, type Leases } from '../../../src/index.js'
import type { Store } from '../../../src/store.js'
import type { TcpProxy } from '../../../src/verification/faults/index.js'
import { findViolations, type ValidityPeriod, type Violations } from '../checks/validity-periods.js'
import { type RedisServer, redisServer } from '../servers/redis.js'
import { CLIENTS, type ClientLibrary } from '../servers/redis-clients.js'
import { now, ownerAt, type RedisFixture, redisFixture, SHORT_TTL } from './fixture.js'

export const TTL_MS = 200
/** Longer than the default for this TTL, so that calls can succeed on a loaded machine. */
const CALL_MS = 60
const LOCK_DELAY_MS = 40
const ROUND_MS = 700
const CONTENDERS = 3
/** The recovery limit: the lifetime of an orphaned lease, plus time to reconnect under load. */
const HEALED_WITHIN_MS = TTL_MS + LOCK_DELAY_MS + 15_000

export interface RoundsOptions {
  readonly seed: string
  readonly rounds: number
  /** The number of concurrent rounds, each on its own key. */
  readonly lanes: number
  /** Default: every version of both drivers. */
  readonly libraries?: readonly ClientLibrary[]
  /** Injects only long outages. Used by the control test. */
  readonly onlyOutages?: boolean
  /** Wraps each contender's store. Used by the control test. */
  readonly wrap?: (store: Store) => Store
  /** Checked before each round; returning `true` stops the run. */
  readonly enough?: (soFar: RoundsResult) => boolean
}

export interface RoundsResult extends Violations {
  readonly rounds: number
  readonly periods: number
  /** Leases that were lost before they were released. */
  readonly lost: number
  /** Acquisitions that failed with ERR_LEASE_UNAVAILABLE. */
  readonly unavailable: number
  readonly faults: Readonly<Record<string, number>>
  /** Leases without a holder that remained for more than a TTL after the faults stopped. */
  readonly orphans: readonly string[]
  /** Keys that could not be acquired after the faults stopped. */
  readonly stuck: readonly string[]
}

class Tally {
  rounds = 0
  readonly periods: ValidityPeriod[] = []
  lost = 0
  unavailable = 0
  readonly faults: Record<string, number> = {}
  readonly orphans: string[] = []
  readonly stuck: string[] = []

  get result(): RoundsResult {
    const { rounds, lost, unavailable, faults, orphans, stuck } = this
    return {
      rounds,
      periods: this.periods.length,
      lost,
      unavailable,
      faults,
      orphans,
      stuck,
      ...findViolations(this.periods),
    }
  }
}

export async function runRounds({
  seed,
  rounds,
  lanes,
  libraries = CLIENTS,
  onlyOutages = false,
  wrap,
  enough,
}: RoundsOptions): Promise<RoundsResult> {
  const random = new SeededRandom(seed)
  const server = await redisServer()
  const tally = new Tally()
  let next = 0
  const lane = async (_: unknown, index: number) => {
    const fixtures = await Promise.all(
      Array.from({ length: CONTENDERS }, (_, i) =>
        redisFixture(server, pickRoundRobin(libraries, index * CONTENDERS + i), {
          ttlMs: TTL_MS,
          callTimeoutMs: CALL_MS,
          lockDelayMs: i === 0 ? LOCK_DELAY_MS : 0,
          ...(wrap && { wrap }),
        }),
      ),
    )
    try {
      while (next < rounds && !enough?.(tally.result)) {
        const round = ++next
        await runRound(`${seed}/${round}`, random.fork(`${round}`), server, fixtures, onlyOutages, tally)
      }
    } finally {
      await Promise.all(fixtures.map((fixture) => fixture.end()))
    }
  }
  try {
    await Promise.all(Array.from({ length: lanes }, lane))
  } finally {
    await server.end()
  }
  return tally.result
}

function pickRoundRobin<T>(items: readonly T[], n: number): T {
  const item = items[n % items.length]
  if (item === undefined) throw new Error('nothing to choose from')
  return item
}

async function runRound(
  key: string,
  random: SeededRandom,
  server: RedisServer,
  fixtures: readonly RedisFixture[],
  onlyOutages: boolean,
  tally: Tally,
): Promise<void> {
  const until = now() + ROUND_MS
  await Promise.all([
    ...fixtures.map((fixture, i) =>
      contend(fixture, key, `contender ${i}`, random.fork(`contender ${i}`), until, tally),
    ),
    ...fixtures.map(({ proxy }, i) => injectFaults(proxy, random.fork(`faults ${i}`), until, onlyOutages, tally)),
  ])
  for (const { proxy } of fixtures) {
    proxy.heal()
    // Close connections that have lost data, so that the next round starts with working ones.
    proxy.cut()
  }
  // The same store must recover, but need not respond within the contenders' very short timeouts.
  const leases = createLeases(pickRoundRobin(fixtures, random.below(fixtures.length)).store, SHORT_TTL)
  await checkRecovery(key, server, leases, tally).finally(() => leases.close())
  tally.rounds++
}

async function contend(
  fixture: RedisFixture,
  key: string,
  who: string,
  random: SeededRandom,
  until: number,
  tally: Tally,
) {
  while (now() < until) {
    let lease: Lease
    try {
      lease = await fixture.leases.acquire(key, { waitMs: random.below(TTL_MS) })
    } catch (error) {
      if (codeOf(error) === 'ERR_LEASE_UNAVAILABLE') tally.unavailable++
      await sleep(1 + random.below(20))
      continue
    }
    const from = now()
    let lostAt = Number.POSITIVE_INFINITY
    const { signal } = lease
    const aborted = new Promise<void>((resolve) => {
      const onAbort = () => {
        lostAt = now() - (signal.reason as LeaseLostError).lateByMs
        resolve()
      }
      if (signal.aborted) onAbort()
      else signal.addEventListener('abort', onAbort)
    })
    const holdMs = random.chance(0.3) ? TTL_MS + random.below(2 * TTL_MS) : random.below(TTL_MS / 4)
    await Promise.race([sleep(holdMs), aborted])
    // Reading `held` checks the deadline and reports a loss synchronously.
    const held = lease.held
    tally.periods.push({ key, who, fence: lease.fence, from, until: held ? now() : lostAt })
    if (!held) tally.lost++
    await lease.release()
  }
}

type FaultKind = 'hole' | 'loseReplies' | 'loseRequests' | 'hang' | 'delay' | 'late' | 'cut' | 'halfOpen' | 'refuse'
const FAULTS: readonly [FaultKind, ...FaultKind[]] = [
  'hole',
  'loseReplies',
  'loseReplies',
  'loseRequests',
  'hang',
  'delay',
  'late',
  'cut',
  'halfOpen',
  'refuse',
]

/** Injects faults one at a time. Their durations are biased towards the TTL. */
async function injectFaults(
  proxy: TcpProxy,
  random: SeededRandom,
  until: number,
  onlyOutages: boolean,
  tally: Tally,
): Promise<void> {
  const length = () =>
    (onlyOutages ? TTL_MS : 0) +
    Math.max(1, random.chance(0.3) ? TTL_MS - 2 + random.below(5) : random.below(random.chance(0.5) ? 30 : 2 * TTL_MS))
  const wait = (ms: number) => sleep(Math.max(0, Math.min(ms, until - now())))
  await wait(random.below(200))
  while (now() < until) {
    const kind = onlyOutages ? 'hole' : random.pick(FAULTS)
    tally.faults[kind] = (tally.faults[kind] ?? 0) + 1
    if (kind === 'delay') proxy.delay(length() / 2)
    else if (kind === 'late') proxy.delay({ requests: length() })
    else proxy[kind]()
    if (kind === 'refuse') proxy.cut()
    await wait(length())
    proxy.heal()
    if (random.chance(0.7)) proxy.cut()
    await wait(random.below(200))
  }
}

/** Checks that the key can be acquired again and that no orphaned lease remains. */
async function checkRecovery(key: string, server: RedisServer, leases: Leases, tally: Tally): Promise<void> {
  const healedAt = now()
  const lease = await acquireWithin(leases, key, healedAt + HEALED_WITHIN_MS)
  if (!lease) {
    tally.stuck.push(`${key}: ${await ownerAt(server, key)} at the server`)
    return
  }
  const from = now()
  await sleep(Math.max(0, healedAt + TTL_MS + LOCK_DELAY_MS + 10 - now()))
  const owner = await ownerAt(server, key)
  const held = lease.held
  tally.periods.push({ key, who: 'recovery check', fence: lease.fence, from, until: held ? now() : from })
  if (held && owner !== lease.owner) tally.orphans.push(`${key}: the server has owner ${owner} instead of the holder`)
  if ((await lease.release()) !== 'released') return
  const left = await ownerAt(server, key)
  if (left !== null) tally.orphans.push(`${key}: owner ${left} remained after the release`)
}

/** Returns the code of an expected error (held or unavailable), and rethrows any other. */
function codeOf(error: unknown): string {
  const { code = '' } = error as { code?: string }
  if (code !== 'ERR_LEASE_HELD' && code !== 'ERR_LEASE_UNAVAILABLE') throw error
  return code
}

async function acquireWithin(leases: Leases, key: string, until: number): Promise<Lease | null> {
  for (;;) {
    try {
      return await leases.acquire(key, { waitMs: Math.max(0, Math.ceil(until - now())) })
    } catch (error) {
      codeOf(error)
      if (now() >= until) return null
      await sleep(20)
    }
  }
}
