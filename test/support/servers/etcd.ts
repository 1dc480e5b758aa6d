/** Starts real etcd members with temporary data directories and free loopback ports. */

import { execFile } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { mkdtempSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { type EtcdMember, etcdMembers } from '../../../lab/torture/servers/etcd.js'
import type { Network } from '../../../lab/torture/servers/network.js'
import { removeDataDirectory } from '../../../lab/torture/servers/process.js'
import type { EtcdOptions } from '../../../src/stores/etcd.js'
import { type Certificates, makeCertificates } from './certificates.js'

const STARTED_WITHIN_MS = 30_000
const PASSWORD = 'pass word'

export interface EtcdClusterOptions {
  /** Default 1. */
  readonly members?: number
  /** Requires TLS for client connections. Default `false`. */
  readonly tls?: boolean
  /** Creates the users `root` and `app`, the latter restricted to `holdfast/`. Default `false`. */
  readonly auth?: boolean
  /** Enables fsync. Default `false`: it can take seconds under load, and is not needed to survive a process crash. */
  readonly syncs?: boolean
  /** Issues JWTs with this lifetime. Unlike simple tokens, they expire even while in use. */
  readonly jwtTtlMs?: number
  /** Default 4, the minimum. At etcd's own default of 10, a login takes about 100 ms of CPU time. */
  readonly bcryptCost?: number
  /** Carries the traffic between the members, so that a test can cut it. */
  readonly network?: Network
  /** Extra command-line arguments for each member. */
  readonly args?: readonly string[]
}

export class EtcdCluster {
  readonly members: readonly EtcdMember[]
  readonly #home: string
  readonly #certificates: Certificates | undefined
  #hasUsers = false

  constructor(home: string, members: readonly EtcdMember[], certificates: Certificates | undefined) {
    this.#home = home
    this.members = members
    this.#certificates = certificates
  }

  /** The client port of the first member. */
  get port(): number {
    return this.members[0]?.port ?? 0
  }

  /** The `etcdStore` options for this cluster. */
  get options(): EtcdOptions {
    return {
      endpoints: this.members.map(({ port }) => this.urlOf(port)),
      ...(this.#certificates && { tls: { ca: this.#certificates.ca } }),
      ...(this.#hasUsers && { auth: { username: 'app', password: PASSWORD } }),
    }
  }

  /** The `--store` URL for this cluster. */
  get cliUrl(): string {
    const user = this.#hasUsers ? `app:${encodeURIComponent(PASSWORD)}@` : ''
    const hosts = this.members.map(({ port }) => `localhost:${port}`).join(',')
    return this.#certificates ? `etcds://${user}${hosts}?ca=${this.#certificates.caFile}` : `etcd://${user}${hosts}`
  }

  urlOf(port: number): string {
    return this.#certificates ? `https://localhost:${port}` : `http://127.0.0.1:${port}`
  }

  /** Runs etcdctl, as `root` if authentication is enabled, and returns its output. */
  async ctl(...args: readonly string[]): Promise<string> {
    const tls = this.#certificates ? [`--cacert=${this.#certificates.caFile}`] : []
    const user = this.#hasUsers ? [`--user=root:${PASSWORD}`] : []
    const endpoints = `--endpoints=${this.members.map(({ port }) => this.urlOf(port)).join(',')}`
    const env = { ...process.env, ETCDCTL_API: '3' }
    const { stdout } = await promisify(execFile)(
      'etcdctl',
      [endpoints, '--dial-timeout=10s', ...tls, ...user, ...args],
      { env },
    )
    return stdout.trim()
  }

  async ready(): Promise<void> {
    const until = performance.now() + STARTED_WITHIN_MS
    for (;;) {
      const response = await this.ctl('endpoint', 'health', '--command-timeout=2s').catch((error: Error) => error)
      if (typeof response === 'string') return
      const dead = this.members.find(({ exited }) => exited)
      if (dead || performance.now() > until) throw new Error(`etcd did not start: ${dead?.log ?? response}`)
      await sleep(50)
    }
  }

  async addUsers(): Promise<void> {
    await this.ctl('user', 'add', `root:${PASSWORD}`)
    await this.ctl('user', 'grant-role', 'root', 'root')
    await this.ctl('role', 'add', 'app')
    await this.ctl('role', 'grant-permission', 'app', '--prefix=true', 'readwrite', 'holdfast/')
    await this.ctl('user', 'add', `app:${PASSWORD}`)
    await this.ctl('user', 'grant-role', 'app', 'app')
    await this.ctl('auth', 'enable')
    this.#hasUsers = true
  }

  /** Drops the simple tokens of `app`, as their expiry does, by setting the same password again. */
  async invalidateTokens(): Promise<void> {
    const { token } = await this.post('auth/authenticate', { name: 'root', password: PASSWORD })
    const { error } = await this.post(
      'auth/user/changepw',
      { name: 'app', password: PASSWORD },
      { authorization: String(token) },
    )
    if (error) throw new Error(`could not change the password: ${error}`)
  }

  async leader(): Promise<EtcdMember> {
    const status = JSON.parse(await this.ctl('endpoint', 'status', '-w', 'json')) as {
      Endpoint: string
      Status: { leader: number; header: { member_id: number } }
    }[]
    const found = status.find(({ Status }) => Status.leader === Status.header.member_id)
    const member = this.members.find(({ port }) => found?.Endpoint.endsWith(`:${port}`))
    if (!member) throw new Error('the cluster has no leader')
    return member
  }

  /** Sends a request to the JSON gateway of the first member. */
  async post(
    path: string,
    body: object,
    headers: Record<string, string> = {},
  ): Promise<Readonly<Record<string, unknown>>> {
    return (this.members[0] as EtcdMember).post(path, body, headers)
  }

  /** Counts the keys with this prefix. Requires a cluster without TLS or authentication. */
  async count(prefix: string): Promise<number> {
    const end = Buffer.from(prefix)
    end[end.length - 1] = (end.at(-1) as number) + 1
    const range = { key: btoa(prefix), range_end: end.toString('base64'), count_only: true }
    return Number((await this.post('kv/range', range)).count ?? 0)
  }

  /** Sums a Prometheus metric over all members. */
  async metric(name: string): Promise<number> {
    const texts = await Promise.all(
      this.members.map(async ({ port }) => (await fetch(`http://127.0.0.1:${port}/metrics`)).text()),
    )
    const lines = texts.flatMap((text) => text.split('\n')).filter((line) => line.startsWith(name))
    return lines.reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0)
  }

  /** Kills all members and deletes their data. Idempotent. */
  async end(): Promise<void> {
    await Promise.all(this.members.map((member) => member.kill()))
    await removeDataDirectory(this.#home)
  }
}

export async function etcdCluster(options: EtcdClusterOptions = {}): Promise<EtcdCluster> {
  const { members: count = 1, tls = false, auth = false, syncs = false, jwtTtlMs, bcryptCost = 4, args = [] } = options
  const home = mkdtempSync(join(tmpdir(), 'holdfast-etcd-'))
  const certificates = tls ? makeCertificates(home) : undefined
  const jwtKey = join(home, 'jwt.key')
  if (jwtTtlMs) writeFileSync(jwtKey, randomUUID())
  const settings = [
    `--bcrypt-cost=${bcryptCost}`,
    ...(jwtTtlMs ? [`--auth-token=jwt,priv-key=${jwtKey},sign-method=HS256,ttl=${jwtTtlMs}ms`] : []),
    ...(syncs ? [] : ['--unsafe-no-fsync']),
    ...args,
  ]
  const members = await etcdMembers(home, count, settings, certificates, options.network)
  const cluster = new EtcdCluster(home, members, certificates)
  try {
    await Promise.all(members.map((member) => member.start()))
    await cluster.ready()
    if (auth) await cluster.addUsers()
    return cluster
  } catch (error) {
    await cluster.end()
    throw error
  }
}
