/**
 * Runs the event processor of `@azure/event-hubs` in virtual time, with its default intervals and an ownership store in
 * memory. The broker disconnects the owner of a partition that another processor takes. Here that happens at once.
 */
import { virtualEnvironment } from '../../lab/simulation/index.js'
import { sleep } from '../../src/index.js'
import { load, pathOf } from '../support/peers.js'

export const AZURE = '@azure/event-hubs'
const STRATEGIES = { greedy: 'GreedyLoadBalancingStrategy', balanced: 'BalancedLoadBalancingStrategy' }

/** The package exports neither the processor nor its strategies. */
const internal = (file: string) =>
  load(pathOf(`${AZURE}/package.json`).replace(/package\.json$/, `dist/commonjs/${file}.js`))

/** Has the members of `Fleet` that the benchmark uses. It replaces the global timers and clock until it is disposed. */
export function eventProcessors(strategy: keyof typeof STRATEGIES, keys: string[], seed: number) {
  const { EventProcessor } = internal('eventProcessor')
  const Strategy = internal(`loadBalancerStrategies/${strategy}Strategy`)[STRATEGIES[strategy]]
  const root = virtualEnvironment(seed)
  const real = { timers: { setTimeout, clearTimeout }, now: Date.now, random: Math.random }
  Object.assign(globalThis, {
    setTimeout: (callback, ms) => root.clock.timer(ms, callback),
    clearTimeout: (timer) => timer?.cancel(),
  })
  Date.now = () => root.scheduler.now + 1e12
  Math.random = () => root.random.next()

  const [rows, owners] = [new Map(), new Map()]
  let version = 0
  const claim = (row) => {
    if (rows.get(row.partitionId)?.etag !== row.etag) return false
    return rows.set(row.partitionId, { ...row, etag: String(++version), lastModifiedTimeInMs: Date.now() })
  }
  const dropKeysOf = (replica) => {
    for (const [key, owner] of owners) if (owner === replica) owners.delete(key)
  }
  const fleet = {
    root,
    replicas: [],
    counts: { starts: 0, calls: 0, renewals: 0 },
    overlaps: 0,
    loads: () => fleet.replicas.map((replica) => [...owners.values()].filter((owner) => owner === replica).length),
    join() {
      const replica = { isDead: false, processor: undefined }
      const request = async (execute) => {
        if (replica.isDead) await new Promise(() => {})
        fleet.counts.calls++
        await sleep(root.clock, 2)
        return execute()
      }
      const store = {
        listCheckpoints: async () => [],
        listOwnership: () => request(() => [...rows.values()].map((row) => ({ ...row }))),
        claimOwnership: (claims) => request(() => claims.filter(claim)),
      }
      const pumpManager = {
        isReceivingFromPartition: (key) => owners.get(key) === replica,
        removeAllPumps: async () => dropKeysOf(replica),
        async createPump(_position, _context, { partitionId }) {
          if (replica.isDead) return
          fleet.counts.starts++
          if (owners.has(partitionId)) fleet.overlaps++
          owners.set(partitionId, replica)
        },
      }
      const managementSession = { getEventHubProperties: async () => ({ partitionIds: keys }) }
      const context = { config: { entityPath: 'hub', host: 'memory' }, managementSession }
      const options = { pumpManager, loopIntervalInMs: 10_000, loadBalancingStrategy: new Strategy(60_000) }
      replica.processor = new EventProcessor('group', context, {}, store, options)
      replica.processor.start()
      fleet.replicas.push(replica)
    },
    leave: () => fleet.replicas.shift().processor.stop(),
    kill() {
      const replica = fleet.replicas.shift()
      replica.isDead = true
      dropKeysOf(replica)
    },
    [Symbol.dispose]() {
      Object.assign(globalThis, real.timers)
      Date.now = real.now
      Math.random = real.random
    },
  }
  return fleet
}
