/** Real Redis servers and two client processes, with a fault proxy for each pair of client and server. */
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/tcp-proxy.js'
import { launchRedis } from '../../torture/deployments/redis.js'
import { spawnOwned, stopChild } from '../../torture/servers/process.js'
import { DURABLE_ARGS, type RedisServer } from '../../torture/servers/redis.js'
import { delay, until } from '../../torture/time.js'
import type { Command, Reply } from './client.js'

/** Long enough for a busy machine to restart a server within one lease. */
export const TTL_MS = 12_000
const CLIENT = fileURLToPath(new URL('./client.js', import.meta.url))

/** The events did not happen in the required order, so the run has no outcome. */
export class StagingError extends Error {}

export function ensure(condition: boolean, requirement: string): asserts condition {
  if (!condition) throw new StagingError(`could not ensure that ${requirement}`)
}

export interface Setup {
  readonly count?: number
  readonly fsync?: boolean
  readonly trustRestart?: boolean
  readonly memberTimeoutMs?: number
}

export class Client {
  readonly child: ChildProcess
  readonly proxies: readonly TcpProxy[]
  readonly #started: Promise<unknown>

  constructor(proxies: readonly TcpProxy[], { trustRestart, memberTimeoutMs = 1_000 }: Setup) {
    const query = `max-ttl=${TTL_MS}ms${trustRestart ? '&trust-restart=yes' : ''}`
    const urls = proxies.map(({ port }) => `redis://127.0.0.1:${port}?${query}`)
    this.proxies = proxies
    this.child = spawnOwned([process.execPath, [CLIENT, JSON.stringify({ urls, ttlMs: TTL_MS, memberTimeoutMs })]], {
      stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
      serialization: 'advanced',
    })
    this.#started = this.#nextReply()
  }

  async send(command: Command): Promise<Reply> {
    await this.#started
    this.child.send(command)
    return this.#nextReply()
  }

  async isHolder(): Promise<boolean> {
    return (await this.send('check')).held
  }

  /** Retries until the client has the key. */
  async acquire(): Promise<Reply> {
    await until('the client acquires the key', async () => (await this.send('acquire')).held)
    return this.send('check')
  }

  /** Cuts the client off from all other servers. Servers are numbered from 1. */
  connectOnly(numbers: readonly number[]): void {
    for (const [index, proxy] of this.proxies.entries()) if (!numbers.includes(index + 1)) proxy.hole()
  }

  async end(): Promise<void> {
    await stopChild(this.child, 'SIGKILL')
    await Promise.all(this.proxies.map((proxy) => proxy.close()))
  }

  async #nextReply(): Promise<Reply> {
    const [reply] = await once(this.child, 'message', { signal: AbortSignal.timeout(10 * TTL_MS) })
    return reply
  }
}

export interface Stage {
  readonly servers: readonly RedisServer[]
  readonly a: Client
  readonly b: Client
}

/** Returns the numbers of the servers that have a lease on the key. */
export async function grantedBy({ servers }: Stage): Promise<number[]> {
  const replies = await Promise.all(servers.map((server) => server.send('KEYS', '*:lease:*:disputed')))
  return replies.flatMap((keys, index) => (Array.isArray(keys) && keys.length > 0 ? [index + 1] : []))
}

/** Runs a script on new servers whose first grace period is over. */
export async function onStage<T>(setup: Setup, script: (stage: Stage) => Promise<T>): Promise<T> {
  const { servers, end } = await launchRedis(TTL_MS, setup.count ?? 5, setup.fsync ? DURABLE_ARGS : [])
  const start = async () => new Client(await Promise.all(servers.map(({ port }) => tcpProxy({ port }))), setup)
  const [a, b] = [await start(), await start()]
  try {
    await Promise.all([a.send('check'), b.send('check'), delay(TTL_MS + 2_000)])
    await until('A can use the servers', async () => !(await a.send('probe')).error)
    return await script({ servers, a, b })
  } finally {
    await Promise.all([a.end(), b.end(), end()])
  }
}
