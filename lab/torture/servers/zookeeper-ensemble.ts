/** Starts an ensemble of ZooKeeper servers. */
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/tcp-proxy.js'
import type { Network } from './network.js'
import { freePort } from './ports.js'
import { type ZookeeperOptions, ZookeeperServer } from './zookeeper.js'

/** A leader opens its port only after the election, so a follower repeats a refused connection for this long. */
const LEADER_LISTENS_WITHIN_MS = 5_000

interface PeerPorts {
  readonly quorum: number
  readonly election: number
}

export class ZookeeperEnsemble {
  readonly members: readonly ZookeeperServer[]
  /** The fault proxies between the last member and the others, if `proxyLastMember` was set. */
  readonly links: readonly TcpProxy[]

  constructor(members: readonly ZookeeperServer[], links: readonly TcpProxy[]) {
    this.members = members
    this.links = links
  }

  /** The connection string for `zookeeperStore`. */
  get servers(): string {
    return this.members.map(({ address }) => address).join(',')
  }

  async leader(): Promise<ZookeeperServer> {
    const modes = await Promise.all(this.members.map((member) => member.mode().catch(() => 'none')))
    const leader = this.members[modes.indexOf('leader')]
    if (!leader) throw new Error(`no leader among ${modes.join(', ')}`)
    return leader
  }

  async end(): Promise<void> {
    await Promise.all(this.members.map((member) => member.end()))
    await Promise.all(this.links.map((link) => link.close()))
  }
}

interface EnsembleOptions {
  readonly count?: number
  /** Makes the last member a follower that is connected through `links`. */
  readonly proxyLastMember?: boolean
  /** Makes all members reach each other through relays. */
  readonly network?: Network | undefined
}

/** Resolves when all members are ready. */
export async function zookeeperEnsemble(
  options: ZookeeperOptions = {},
  { proxyLastMember = false, count = 3, network }: EnsembleOptions = {},
): Promise<ZookeeperEnsemble> {
  const ports = async () => ({ quorum: await freePort(), election: await freePort() })
  const peers = await Promise.all(Array.from({ length: count }, ports))
  const links: TcpProxy[] = []
  const proxyPort = async (port: number) => {
    const link = await tcpProxy({ port })
    links.push(link)
    return link.port
  }
  // The ports at which each member reaches the members.
  const views = peers.map(() => [...peers])
  const members: ZookeeperServer[] = []
  for (const [index, view] of views.entries()) {
    const lines = () => view.map(({ quorum, election }, at) => `server.${at + 1}=127.0.0.1:${quorum}:${election}`)
    const port = await freePort()
    members.push(
      new ZookeeperServer(port, options.tls ? await freePort() : port, options, { number: index + 1, lines }),
    )
  }
  if (network) await relayPeers(network, members, views)
  for (const [at, { quorum, election }] of proxyLastMember ? peers.slice(0, -1).entries() : [])
    views.at(-1)?.splice(at, 1, { quorum: await proxyPort(quorum), election: await proxyPort(election) })
  const ensemble = new ZookeeperEnsemble(members, links)
  try {
    const first = proxyLastMember ? members.slice(0, -1) : members
    await Promise.all(first.map((member) => member.start()))
    if (proxyLastMember) await members.at(-1)?.start()
    return ensemble
  } catch (error) {
    await ensemble.end()
    throw error
  }
}

/** Gives each member its own relays to the others. */
async function relayPeers(network: Network, members: readonly ZookeeperServer[], views: PeerPorts[][]): Promise<void> {
  const portsAt = (viewer: number, index: number) => views[viewer]?.[index] as PeerPorts
  for (const [target, to] of members.entries()) {
    await network.add(to)
    const own = portsAt(target, target)
    for (const [source, from] of members.entries()) {
      if (from === to) continue
      // A member asks one with a higher number to connect back, and gives its own address for that.
      const rewritePort = () => portsAt(target, source).election
      views[source]?.splice(target, 1, {
        quorum: await network.relay(to, { from, port: own.quorum, retryMs: LEADER_LISTENS_WITHIN_MS }),
        election: await network.relay(to, { from, port: own.election, rewritePort }),
      })
    }
  }
}
