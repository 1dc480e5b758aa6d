/** Plays minutes in the life of a distribution: joins, leaves, kills, pauses, outages and changing lists. */
import { withoutStacks } from '../../../lab/simulation/without-stacks.js'
import { Deployment } from './deployment.js'
import { Fleet, range, sum } from './fleet.js'

const STEPS = 20
const STORE_FAULTS = ['crash', 'hang', 'cut', 'loss', 'duplicates', 'slow'] as const
const EVENTS = ['join', 'join', 'join', 'leave', 'kill', 'pause', 'fault', 'fault', 'add', 'remove', 'revoke'] as const
const LONGEST_FAULT_MS = 25_000
/** Counted from the end of the last fault. It leaves time for a rebalance that had to be repeated. */
const QUIET_MS = 120_000

/** Returns the promises that were broken. `wrap` can plant a defect in each replica's store. */
export async function playFleet(seed: number, wrap = (store) => store): Promise<string[]> {
  const fleet = new Fleet([], `fleet ${seed}`)
  const { random } = fleet.root
  const store = random.pick(['server', 'server', 'server', 'cas', 'quorum-3'])
  const servers = store === 'quorum-3' ? 3 : 1
  const delayMs = random.pick([[0.5, 1.5] as const, [25, 30] as const])
  // A plan with a fault has links that reorder messages.
  const plan = { seed, store, servers, delayMs, ttlMs: 10_000, faults: [{ kind: 'crash' }] }
  const deployment = new Deployment(plan as never, fleet.root)
  fleet.open = (environment) => wrap(deployment.open(environment))

  let made = random.pick([1, 3, 7, 16, 41])
  fleet.keys = range(made)
  const maxKeys = random.pick([undefined, undefined, undefined, 4])
  const rebalanceAfterMs = random.pick([undefined, undefined, undefined, 0, 5_000, Number.POSITIVE_INFINITY])
  const options = { maxKeys, rebalanceAfterMs, label: random.pick([undefined, 'same']) }
  const join = () =>
    fleet.join({ ...options, refreshMs: random.pick([undefined, 2_000]), stopMs: random.pick([0, 20, 20, 3_000]) })
  for (let count = random.below(4); count >= 0; count--) join()

  for (let step = 0; step < STEPS; step++) {
    const replica = random.pick(fleet.replicas)
    const forMs = random.pick([500, 4_000, 12_000, LONGEST_FAULT_MS])
    const events = {
      join: () => fleet.replicas.length < 8 && join(),
      leave: () => fleet.replicas.length > 1 && fleet.leave(replica),
      kill: () => fleet.replicas.length > 1 && fleet.kill(replica),
      pause: () => replica.clock.pause(forMs),
      fault() {
        const [kind, way] = [random.pick(STORE_FAULTS), random.pick(['there', 'back', 'both'] as const)]
        const affected = [0, 1, 2].slice(0, 1 + random.below(servers))
        deployment.inject({ kind, at: 0, forMs, client: replica.index, servers: affected, way })
      },
      add() {
        const added = range(1 + random.below(8), made)
        fleet.keys = [...fleet.keys, ...added]
        made += added.length
      },
      remove() {
        fleet.keys = fleet.keys.filter((_, index) => index === 0 || random.chance(0.8))
      },
      revoke: () => replica.leases.revoke(`t:${random.pick(fleet.keys)}`).catch(() => {}),
    }
    void events[random.pick(EVENTS)]()
    await fleet.run(random.pick([0, 50, 700, 5_000, 20_000]))
  }

  await fleet.run(LONGEST_FAULT_MS + QUIET_MS)
  const broken: string[] = []
  const loads = fleet.loads()
  const state = `loads ${loads} of ${fleet.keys.length} keys`
  if (sum(loads) !== Math.min(fleet.keys.length, (maxKeys ?? made) * loads.length)) broken.push(`no owner: ${state}`)
  if (Math.max(...loads) > (maxKeys ?? made)) broken.push(`maxKeys: ${state}`)
  if (rebalanceAfterMs !== Number.POSITIVE_INFINITY && Math.max(...loads) - Math.min(...loads) > 1)
    broken.push(`uneven: ${state}`)
  if (sum(fleet.loads(range(made))) > sum(loads)) broken.push('a removed key still runs')
  const { starts } = await fleet.during(() => fleet.run(40_000))
  if (starts > 0) broken.push(`${starts} moves at rest`)
  await fleet.root.runUntil(Promise.all([...fleet.replicas].map((replica) => fleet.leave(replica))))
  // On these links, a release can overtake the request that it cancels.
  await fleet.run(plan.ttlMs + 1_000)
  const left = await fleet.held()
  if (left.length > 0) broken.push(`still held: ${left}`)
  if (fleet.overlaps > 0) broken.push('two owners')
  return broken
}

export const runFleets = ({ first, seeds }: { first: number; seeds: number }): Promise<string[]> =>
  withoutStacks(async () => {
    const failures: string[] = []
    for (let seed = first; seed < first + seeds; seed++)
      failures.push(...(await playFleet(seed)).map((text) => `seed ${seed}: ${text}`))
    return failures
  })

/** Plays a seed on a store that grants each replica a key of its own in place of the shared one. */
export function playWithoutExclusion(seed: number): Promise<string[]> {
  let clients = 0
  return playFleet(seed, (store) => {
    const namespace = `client ${clients++}`
    const own = (key) => (key.name.startsWith('t:') ? { ...key, namespace } : key)
    const method = (name: string) => (ref, call) => store[name]({ ...ref, key: own(ref.key) }, call)
    const inspect = (key, call) => store.inspect(own(key), call)
    return { ...store, inspect, acquire: method('acquire'), renew: method('renew'), release: method('release') }
  })
}
