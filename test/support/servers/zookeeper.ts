/** Real ZooKeeper servers of the test's own: their data in a temporary folder, their ports free on the loopback interface. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Certificates, makeCertificates } from './certificates.js'
import { freePort, type Launched, launch } from './launched.js'

const JARS = '/usr/share/java'
const PARTS = ['zookeeper', 'netty-all', 'netty-codec', 'netty-resolver', 'slf4j-simple']
const CLASSPATH = PARTS.map((name) => `${JARS}/${name}.jar`).join(':')

/** A Java machine starts in half a second, and on a busy one in many. */
const STARTED_WITHIN_MS = 60_000
const PASSWORD = 'changeit'

export interface ZookeeperOptions {
  /** Time-outs of sessions are between 2 and 20 of them. Default 500 ms. */
  readonly tickMs?: number
  readonly tls?: boolean
  /** Of its heap. Default 128: a bench leaves more nodes behind than fit. */
  readonly heapMib?: number
  /** Waits for the disk with each write, as a server should. Default `false`: what a process has written outlives its death. */
  readonly syncs?: boolean
  /** More lines of `zoo.cfg`. */
  readonly settings?: readonly string[]
  /** System properties, by name. */
  readonly properties?: Readonly<Record<string, string>>
}

interface Member {
  readonly number: number
  readonly peers: readonly string[]
}

export class ZookeeperServer {
  readonly port: number
  readonly certificates: Certificates | null
  readonly home: string
  readonly #plainPort: number
  readonly #options: ZookeeperOptions
  readonly #member: Member | null
  #life: Launched | undefined

  /** `plainPort`: for its commands, where `port` speaks TLS. */
  constructor(port: number, plainPort: number, options: ZookeeperOptions, member: Member | null = null) {
    this.port = port
    this.#plainPort = plainPort
    this.home = mkdtempSync(join(tmpdir(), 'holdfast-zookeeper-'))
    this.#options = options
    this.#member = member
    this.certificates = options.tls ? makeCertificates(this.home) : null
    if (this.certificates) this.#makeStores(this.certificates)
  }

  get address(): string {
    return `127.0.0.1:${this.port}`
  }

  /** Resolves when it answers; a member of several, when those are there that it needs. */
  async start(): Promise<void> {
    this.#configure()
    const properties = {
      'zookeeper.admin.enableServer': 'false',
      'zookeeper.jmx.log4j.disable': 'true',
      'zookeeper.digest.enabled': 'false',
      'zookeeper.extendedTypesEnabled': 'true',
      'zookeeper.4lw.commands.whitelist': '*',
      // An empty file of 64 MiB for each server is of no use here.
      'zookeeper.preAllocSize': '64',
      'org.slf4j.simpleLogger.defaultLogLevel': 'warn',
      ...(this.certificates && { 'zookeeper.serverCnxnFactory': 'org.apache.zookeeper.server.NettyServerCnxnFactory' }),
      ...this.#options.properties,
    }
    const life = await launch(
      'java',
      [
        ...[
          `-Xmx${this.#options.heapMib ?? 128}m`,
          ...(this.#options.syncs ? [] : ['-Dzookeeper.forceSync=no']),
          '-XX:+UseSerialGC',
          '-XX:TieredStopAtLevel=1',
          '-Xshare:auto',
          '-XX:-UsePerfData',
          '-XX:+UnlockDiagnosticVMOptions',
          '-XX:-BytecodeVerificationRemote',
          '-cp',
          CLASSPATH,
        ],
        ...Object.entries(properties).map(([name, value]) => `-D${name}=${value}`),
        ...['org.apache.zookeeper.server.quorum.QuorumPeerMain', join(this.home, 'zoo.cfg')],
      ],
      {},
    )
    this.#life = life
    const until = performance.now() + STARTED_WITHIN_MS
    while (!(await this.#answers())) {
      if (life.exited || performance.now() > until) throw new Error(`ZooKeeper did not answer: ${life.log()}`)
      await sleep(100)
    }
  }

  /** A command of four letters: `srvr`, `cons`, `wchs`, `mntr`, `dump`. */
  async tell(command: string, timeoutMs = 20_000): Promise<string> {
    const socket = connect(this.#plainPort, '127.0.0.1')
    // A server that is about to start may take a connection and forget it.
    socket.setTimeout(timeoutMs, () => socket.destroy(new Error('no answer to a command')))
    let answer = ''
    socket.end(command)
    for await (const chunk of socket.setEncoding('utf8')) answer += chunk
    return answer
  }

  async mode(): Promise<string> {
    return /Mode: (\w+)/.exec(await this.tell('srvr', 2_000))?.[1] ?? 'none'
  }

  get log(): string {
    return this.#life?.log() ?? ''
  }

  pause(): void {
    this.#life?.pause()
  }

  resume(): void {
    this.#life?.resume()
  }

  async kill(): Promise<void> {
    await this.#life?.signal('SIGKILL')
  }

  async stop(): Promise<void> {
    await this.#life?.signal('SIGTERM')
  }

  /** Kills it, and removes all that it left. Idempotent. */
  async end(): Promise<void> {
    await this.kill()
    rmSync(this.home, { recursive: true, force: true, maxRetries: 10 })
  }

  async #answers(): Promise<boolean> {
    return ['standalone', 'leader', 'follower'].includes(await this.mode().catch(() => 'none'))
  }

  #configure(): void {
    const data = join(this.home, 'data')
    mkdirSync(data, { recursive: true })
    if (this.#member) writeFileSync(join(data, 'myid'), String(this.#member.number))
    const lines = [
      `dataDir=${data}`,
      `tickTime=${this.#options.tickMs ?? 500}`,
      'clientPortAddress=127.0.0.1',
      `clientPort=${this.#plainPort}`,
      'maxClientCnxns=0',
      'initLimit=20',
      'syncLimit=10',
      ...(this.certificates
        ? [
            `secureClientPort=${this.port}`,
            'secureClientPortAddress=127.0.0.1',
            `ssl.keyStore.location=${join(this.home, 'server.p12')}`,
            `ssl.keyStore.password=${PASSWORD}`,
            'ssl.clientAuth=none',
          ]
        : []),
      ...(this.#member?.peers ?? []),
      ...(this.#options.settings ?? []),
    ]
    writeFileSync(join(this.home, 'zoo.cfg'), `${lines.join('\n')}\n`)
  }

  #makeStores({ certFile, keyFile }: Certificates): void {
    execFileSync('openssl', [
      ...['pkcs12', '-export', '-in', certFile, '-inkey', keyFile, '-name', 'server'],
      ...['-out', join(this.home, 'server.p12'), '-passout', `pass:${PASSWORD}`],
    ])
  }
}

/** Resolves when it answers. The caller ends it. */
export async function zookeeperServer(options: ZookeeperOptions = {}): Promise<ZookeeperServer> {
  const port = await freePort()
  const server = new ZookeeperServer(port, options.tls ? await freePort() : port, options)
  try {
    await server.start()
    return server
  } catch (error) {
    await server.end()
    throw error
  }
}
