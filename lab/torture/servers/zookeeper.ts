/** Launches ZooKeeper with a temporary data directory, on loopback ports. */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { launch, removeDataDirectory, Server, temporaryDirectory, waitUntilReady } from './process.js'
import { findProgram, notInstalled } from './programs.js'
import type { CertificateSource, Certificates } from './tls.js'

const JARS = '/usr/share/java'
const PARTS = ['zookeeper', 'netty-all', 'netty-codec', 'netty-resolver', 'slf4j-simple']
const PASSWORD = 'changeit'

function findClasspath(): string {
  const { ZOOKEEPER_HOME } = process.env
  if (ZOOKEEPER_HOME && existsSync(join(ZOOKEEPER_HOME, 'lib'))) return join(ZOOKEEPER_HOME, 'lib', '*')
  if (existsSync(`${JARS}/zookeeper.jar`)) return PARTS.map((name) => `${JARS}/${name}.jar`).join(':')
  throw notInstalled('ZooKeeper', 'zookeeper', 'set ZOOKEEPER_HOME to an unpacked release')
}

export interface ZookeeperOptions {
  /** The tick time. Session timeouts are limited to between 2 and 20 ticks. Default 500 ms. */
  readonly tickMs?: number
  readonly tls?: CertificateSource | undefined
  /** The JVM heap size. Default 128, which is too small for benchmarks. */
  readonly heapMib?: number
  /** Enables fsync. Default `false`: it is not needed to survive a process crash. */
  readonly syncs?: boolean
  /** More lines of `zoo.cfg`. */
  readonly settings?: readonly string[]
  /** System properties, by name. */
  readonly properties?: Readonly<Record<string, string>>
}

interface Member {
  readonly number: number
  /** Returns the lines of `zoo.cfg` that list the members. */
  lines(): readonly string[]
}

export class ZookeeperServer extends Server {
  readonly port: number
  readonly certificates: Certificates | null
  readonly home: string
  readonly #plainPort: number
  readonly #options: ZookeeperOptions
  readonly #member: Member | null

  /** @param plainPort The port for four-letter commands. It differs from `port` if that uses TLS. */
  constructor(port: number, plainPort: number, options: ZookeeperOptions, member: Member | null = null) {
    super()
    this.port = port
    this.#plainPort = plainPort
    this.home = temporaryDirectory('zookeeper')
    this.#options = options
    this.#member = member
    this.certificates = options.tls?.(this.home) ?? null
    if (this.certificates) this.#createKeyStore(this.certificates)
  }

  get address(): string {
    return `127.0.0.1:${this.port}`
  }

  /** Resolves when the server is ready. An ensemble member needs a quorum for that. */
  async start(): Promise<void> {
    this.#configure()
    const properties = {
      'zookeeper.admin.enableServer': 'false',
      'zookeeper.jmx.log4j.disable': 'true',
      'zookeeper.digest.enabled': 'false',
      'zookeeper.extendedTypesEnabled': 'true',
      'zookeeper.4lw.commands.whitelist': '*',
      // Avoid preallocating a 64 MiB transaction log per server.
      'zookeeper.preAllocSize': '64',
      'org.slf4j.simpleLogger.defaultLogLevel': 'warn',
      ...(this.certificates && { 'zookeeper.serverCnxnFactory': 'org.apache.zookeeper.server.NettyServerCnxnFactory' }),
      ...this.#options.properties,
    }
    this.launched = await launch(findProgram(['java'], 'default-jre-headless'), [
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
        findClasspath(),
      ],
      ...Object.entries(properties).map(([name, value]) => `-D${name}=${value}`),
      ...['org.apache.zookeeper.server.quorum.QuorumPeerMain', join(this.home, 'zoo.cfg')],
    ])
    await waitUntilReady('ZooKeeper', this.launched, async () => {
      if (!['standalone', 'leader', 'follower'].includes(await this.mode())) throw new Error('it is not serving')
    })
  }

  /** Runs a four-letter command, such as `srvr`, `wchs` or `mntr`. */
  async command(command: string, timeoutMs = 20_000): Promise<string> {
    const socket = connect(this.#plainPort, '127.0.0.1')
    // During startup, the server may accept a connection and never respond.
    const timer = systemEnvironment().clock.timer(timeoutMs, () =>
      socket.destroy(new Error(`the ${command} command timed out`)),
    )
    socket.once('close', () => timer.cancel())
    let response = ''
    socket.end(command)
    for await (const chunk of socket.setEncoding('utf8')) response += chunk
    return response
  }

  async mode(): Promise<string> {
    return /Mode: (\w+)/.exec(await this.command('srvr', 2_000))?.[1] ?? 'none'
  }

  /** Kills the server and deletes its data. Idempotent. */
  async end(): Promise<void> {
    await this.kill()
    await removeDataDirectory(this.home)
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
      ...(this.#member?.lines() ?? []),
      ...(this.#options.settings ?? []),
    ]
    writeFileSync(join(this.home, 'zoo.cfg'), `${lines.join('\n')}\n`)
  }

  #createKeyStore({ certFile, keyFile }: Certificates): void {
    execFileSync('openssl', [
      ...['pkcs12', '-export', '-in', certFile, '-inkey', keyFile, '-name', 'server'],
      ...['-out', join(this.home, 'server.p12'), '-passout', `pass:${PASSWORD}`],
    ])
  }
}
