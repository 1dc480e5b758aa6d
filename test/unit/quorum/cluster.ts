import { connect, Link, SimulatedServer, type VirtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, type LeasesOptions, type Store } from '../../../src/index.js'
import { quorumStore } from '../../../src/stores/quorum.js'

/** Enough keys for every member to be an arbiter. */
export const KEYS = Array.from({ length: 9 }, (_, number) => `key ${number}`)

/** Simulated servers, and clients with a given round-trip time to each. */
export function cluster(environment: VirtualEnvironment, size = 3) {
  const servers = [...'abcde'.slice(0, size)].map(
    (name) => new SimulatedServer(name, environment.machine(name), { memory: 'kept', silenceMs: 0 }),
  ) as [SimulatedServer, SimulatedServer, SimulatedServer]
  let clients = 0
  const client = (
    roundTripsMs: readonly number[],
    options: LeasesOptions = {},
    wrap: (member: Store, index: number) => Store = (member) => member,
  ) => {
    const machine = environment.machine(`client ${++clients}`)
    const links = roundTripsMs.map(
      (ms, i) => new Link(machine.random.fork(`${i}`), { delayMs: [ms / 2, ms / 2], loss: 0, duplicates: 0 }),
    ) as [Link, Link, Link]
    const members = servers.map((server, i) => wrap(connect(server, machine, links[i] as Link), i))
    const store = quorumStore(members, { allowLocalMembers: true, environment: machine })
    return { links, machine, store, leases: createLeases(store, { environment: machine, ...options }) }
  }
  const timed = async <T>(work: Promise<T>) => {
    const startedAt = environment.clock.now()
    return { value: await work, ms: environment.clock.now() - startedAt }
  }
  return { servers, client, timed }
}
