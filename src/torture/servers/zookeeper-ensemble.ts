/** Starts an ensemble of ZooKeeper servers. */
import { type TcpProxy, tcpProxy } from '../../faults/tcp-proxy.js'
import type { Network } from './network.js'
import { freePort } from './ports.js'
import { type ZookeeperOptions, ZookeeperServer } from './zookeeper.js'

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
  const members: ZookeeperServer[] = []
  // The ports at which the other members, or only the last, reach each member.
  const relayed = [...peers]
  for (const [index, own] of peers.entries()) {
    const isLast = index === count - 1
    const lines = () =>
      (network || isLast ? relayed.with(index, own) : peers).map(
        ({ quorum, election }, at) => `server.${at + 1}=127.0.0.1:${quorum}:${election}`,
      )
    const port = await freePort()
    const member = new ZookeeperServer(port, options.tls ? await freePort() : port, options, {
      number: index + 1,
      lines,
    })
    members.push(member)
    if (network) {
      await network.add(member)
      // A member asks one with a higher number to connect back, and gives its own address for that.
      const election = await network.relay(member, { port: own.election, rewritesGreeting: true })
      relayed[index] = { quorum: await network.relay(member, { port: own.quorum }), election }
    } else if (proxyLastMember && !isLast)
      relayed[index] = { quorum: await proxyPort(own.quorum), election: await proxyPort(own.election) }
  }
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
