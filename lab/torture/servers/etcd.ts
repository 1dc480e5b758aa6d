/** Launches the members of an etcd cluster on loopback ports. */
import { join } from 'node:path'
import type { Network } from './network.js'
import { freePort } from './ports.js'
import { launch, Server } from './process.js'
import { findProgram } from './programs.js'
import type { Certificates } from './tls.js'

export class EtcdMember extends Server {
  readonly port: number
  /** The URL by which the other members know this one. */
  peerUrl: string
  readonly data: string
  readonly #args: () => readonly string[]

  constructor(port: number, peerUrl: string, data: string, args: () => readonly string[]) {
    super()
    this.port = port
    this.peerUrl = peerUrl
    this.data = data
    this.#args = args
  }

  async start(...extraArgs: string[]): Promise<void> {
    this.launched = await launch(findProgram(['etcd'], 'etcd-server'), [
      `--data-dir=${this.data}`,
      `--initial-advertise-peer-urls=${this.peerUrl}`,
      ...this.#args(),
      ...extraArgs,
    ])
  }

  /** Sends a request to the JSON gateway of a member without TLS. */
  async post(path: string, body: object, headers: Record<string, string> = {}): Promise<Record<string, unknown>> {
    const url = `http://127.0.0.1:${this.port}/v3/${path}`
    const response = await fetch(url, { method: 'POST', headers, body: JSON.stringify(body) })
    return JSON.parse((await response.text()).split('\n')[0] ?? '')
  }
}

/** Configures `count` members with their data in `home`, but does not start them. */
export async function etcdMembers(
  home: string,
  count: number,
  args: readonly string[],
  tls?: Certificates,
  network?: Network,
): Promise<EtcdMember[]> {
  const ports = await Promise.all(Array.from({ length: 2 * count }, freePort))
  const peers = ports.slice(count).map((port) => `http://127.0.0.1:${port}`)
  const scheme = tls ? 'https' : 'http'
  const members: EtcdMember[] = peers.map((peer, index) => {
    const client = `${scheme}://${tls ? 'localhost' : '127.0.0.1'}:${ports[index]}`
    const secure = tls ? [`--cert-file=${tls.certFile}`, `--key-file=${tls.keyFile}`] : []
    return new EtcdMember(ports[index] as number, peer, join(home, `m${index}`), () => [
      `--name=m${index}`,
      `--listen-client-urls=${client.replace('localhost', '127.0.0.1')}`,
      `--advertise-client-urls=${client}`,
      `--listen-peer-urls=${peer}`,
      `--initial-cluster=${members.map(({ peerUrl }, at) => `m${at}=${peerUrl}`).join(',')}`,
      '--log-level=warn',
      ...secure,
      ...args,
    ])
  })
  for (const [index, member] of members.entries()) {
    if (!network) break
    await network.add(member)
    member.peerUrl = `http://127.0.0.1:${await network.relay(member, { port: ports[count + index] as number })}`
  }
  return members
}
