/** Draws the servers and the configuration of a round from the seed and the round's number. */
import { openMembers } from '../../../src/connect/open.js'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import { DEFAULTS } from '../../../src/core/options.js'
import type { StoreTraits } from '../../../src/store.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'
import type { Deployment } from '../../torture/deployments/deployment.js'
import { serverFault, unavailableFaults } from '../../torture/faults.js'
import { WORKERS } from '../../torture/history.js'
import {
  ALL_FAULTS,
  CONSENSUS_KINDS,
  isReplicationFault,
  LAUNCH_KINDS,
  type LaunchKind,
  REPLICATION_MODES,
} from '../../torture/names.js'
import {
  CALL_OPTIONS,
  callTimeoutsOf,
  draw,
  fitsTimeout,
  LEASES_OPTIONS,
  PARAMETERS,
  parametersOf,
  pick,
  QUORUM_OPTIONS,
  withParameters,
} from './choices.js'
import { CAS_KINDS, type Client, COSTLY, drawPositions, type Position, SPREADS } from './clients.js'
import { type Plan, ROUNDS_PER_SITE, type Site, SLOT_MS, WORKLOADS } from './plan.js'
import { drawReleases } from './releases.js'
import { availablePulses } from './storm.js'

const UNREPLICATED: readonly LaunchKind[] = ['sqlite', 'redis', 'redlock', 'redlock-cluster', 'kubernetes', 'dynamodb']
const SKEWS_MS = [-90_000, 0, 90_000]

/** Goes through the deployments in a shuffled order, so that a run covers all before it repeats one. */
export function drawSite(seed: number, round: number, kinds: readonly LaunchKind[] = LAUNCH_KINDS): Site {
  const index = Math.floor(round / ROUNDS_PER_SITE)
  const rank = (kind: LaunchKind) =>
    new SeededRandom(`${seed}/order/${Math.floor(index / kinds.length)}/${kind}`).next()
  const kind = kinds.toSorted((a, b) => rank(a) - rank(b))[index % kinds.length] as LaunchKind
  const random = new SeededRandom(`${seed}/site/${index}`)
  const maxTtlMs = pick(random, CAS_KINDS.includes(kind) ? [5_000, 8_000] : [3_000, 5_000])
  const mode = CONSENSUS_KINDS.some((each) => each === kind) ? 'sync' : pick(random, REPLICATION_MODES)
  return { kind, maxTtlMs, replication: UNREPLICATED.includes(kind) ? undefined : mode }
}

export async function drawPlan(seed: number, round: number, site: Site, deployment: Deployment): Promise<Plan> {
  const { kind, maxTtlMs } = site
  const random = new SeededRandom(`${seed}/round/${round}`)
  const choose = <T>(name: string, items: readonly T[]) => pick(random.fork(name), items)
  const some = <T extends string>(items: readonly T[], chance: number) => {
    const chosen = items.filter((item) => random.fork(item).chance(chance))
    return chosen.length > 0 ? chosen : [choose(items.join(), items)]
  }

  const spread = choose('spread', SPREADS)
  const positions = drawPositions(random.fork('positions'), spread, kind, maxTtlMs)
  const isDisturbed = random.fork('disturbed').chance(0.85)
  const hasThread = random.fork('thread').chance(0.25)

  const unavailable = unavailableFaults(deployment, ALL_FAULTS)
  const faults = ALL_FAULTS.filter((name) => !unavailable[name])
  const fault = isDisturbed && random.fork('has fault').chance(0.5) ? choose('fault', faults) : undefined
  const losesServer = !!fault && (isReplicationFault(fault) || !!serverFault(deployment, fault))
  const store = { kind, round, fault, losesServer, isSynchronous: site.replication === 'sync' }
  // The workers share the URL, so it must suit the one whose timeouts cover the fewest round trips.
  const room = (position: Position) => callTimeoutsOf({ kind, ...position, maxConnections: 1 }).length
  const tightest = positions.reduce((a, b) => (room(b) < room(a) ? b : a))
  const names = parametersOf(deployment.urls[0] as string)
  const parameters = draw(random.fork('url'), names, PARAMETERS, { ...store, ...tightest })
  const quorumNames = deployment.urls.length > 1 ? Object.keys(QUORUM_OPTIONS) : []
  const quorumAt = (position: Position) =>
    draw(random.fork('quorum'), quorumNames, QUORUM_OPTIONS, { ...store, ...position })
  const urls = deployment.urls.map((url) => withParameters(url, parameters))
  const traits = await traitsOf(urls, quorumAt(tightest))

  // The workers draw their options from equal generators, so that they agree on those that concern tokens.
  const clients = positions.map((position, worker): Client => {
    const own = random.fork(`client ${worker}`)
    const sharesPool = kind.endsWith('-table') && isDisturbed && !hasThread && own.fork('pool').chance(0.4)
    const poolSize = sharesPool ? pick(own.fork('size'), room(position) > 0 ? [1, 2, 4, 10] : [4, 10]) : undefined
    const maxConnections = poolSize ?? (parameters['max-connections'] as number | undefined)
    const lease = { kind, ...position, maxTtlMs, maxConnections, traits }
    return {
      ...position,
      quorum: quorumAt(position),
      leases: {
        ...(!fitsTimeout(lease, DEFAULTS.callTimeoutMs(lease.ttlMs)) && { callTimeoutMs: callTimeoutsOf(lease)[0] }),
        ...draw(random.fork('leases'), Object.keys(LEASES_OPTIONS), LEASES_OPTIONS, lease),
      },
      calls: draw(random.fork('calls'), Object.keys(CALL_OPTIONS), CALL_OPTIONS, lease),
      isEager: own.fork('eager').chance(0.5),
      holdMs: pick(own.fork('hold'), COSTLY.includes(kind) ? [250, 500] : [100, 250, 500]),
      poolSize,
    }
  })
  const allowed = WORKLOADS.filter((name) => !parameters['plain-key'] || (name !== 'permits' && name !== 'read-write'))
  const workloads = some(allowed, COSTLY.includes(kind) ? 0.25 : 0.4)
  // The workers reach a slot up to three periods apart. If they were further apart, they would never compete for one.
  const clockSkewsMs = random.fork('wrong clocks').chance(0.4)
    ? clients.map((_, worker) => choose('skew', SKEWS_MS) + 1.5 * SLOT_MS * (worker - 1))
    : undefined
  const plan: Plan = {
    ...{ seed, round, ...site, spread, clients, parameters, hasThread, workloads, clockSkewsMs, fault, losesServer },
    labels: choose('labels', ['fixed', 'alternating', 'unique'] as const),
    fencedReads: workloads.includes('read-write') && traits.fencing !== 'none' && choose('reads', [true, false]),
    callsPerSecond: choose('rate', COSTLY.includes(kind) ? [3, 6, 15] : [10, 25, 50]),
    triesPerSecond: COSTLY.includes(kind) ? 3 : 10,
    callers: choose('callers', [1, WORKERS]),
    pulses: isDisturbed ? some(availablePulses(kind, deployment), 0.5) : [],
    targets: choose('targets', [1, 2, WORKERS]),
  }
  if (!random.fork('has releases').chance(0.35)) return plan
  return { ...plan, clients: await drawReleases(random.fork('releases'), plan, urls) }
}

/** A store connects on first use, so this sends nothing. */
async function traitsOf(urls: readonly string[], quorum: object): Promise<StoreTraits> {
  const members = urls.map(parseStoreUrl).filter((member) => member.kind !== 'refuse')
  const store = await openMembers(members, { trustRestart: false }, quorum)
  await store.close()
  return store.traits
}
