/** Conformance harnesses for Redis. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { after, describe, it } from 'node:test'
import { fileURLToPath } from 'node:url'
import type { Claim } from '../../../src/store.js'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import { conformance, type Harness, type LossyLink } from '../../../src/verification/conformance/index.js'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/index.js'
import { firstOutput } from '../processes/child.js'
import type { RedisServer } from '../servers/redis.js'
import type { ClientLibrary, ClientOptions, TestClient } from '../servers/redis-clients.js'
import { rawLease } from './raw.js'

type Check = readonly [name: string, run: () => Promise<void>]

/** Longer than the default 400 ms, because checks that inspect a key before expiry can run late under load. */
const TTL_MS = 2_000

/** Cleanup functions for the lossy links that checks have opened. */
const links: (() => Promise<void>)[] = []

/** Runs the whole suite on every harness. Checks run concurrently, because they mostly wait for expiry. */
export async function conformanceOf(harnesses: readonly Omit<Harness, 'test'>[]) {
  await runSuites(4, harnesses, () => true)
}

/** Runs the suite once, dividing its checks among the harnesses. */
export async function conformanceSharedBy(harnesses: readonly Omit<Harness, 'test'>[], concurrency = 1) {
  await runSuites(concurrency, harnesses, (lane, number) => number % harnesses.length === lane)
}

async function runSuites(
  concurrency: number,
  harnesses: readonly Omit<Harness, 'test'>[],
  takes: (lane: number, number: number) => boolean,
) {
  const suites = new Map<string, Check[]>()
  for (const [lane, harness] of harnesses.entries()) {
    const checks: Check[] = []
    await conformance({ ttlMs: TTL_MS, ...harness, test: (name, run) => checks.push([name, run]) })
    const own = checks.filter((_, number) => takes(lane, number))
    suites.set(harness.name, own)
  }
  after(() => Promise.all(links.map((end) => end())))
  describe('conformance', { concurrency: true }, () => {
    for (const [name, checks] of suites) {
      describe(name, { concurrency: concurrency }, () => {
        for (const [check, run] of checks) it(check, run)
      })
    }
  })
}

/** Creates a harness for a single server. `access` selects the user and transport. */
export async function redisHarness(
  name: string,
  server: RedisServer,
  library: ClientLibrary,
  access: Partial<ClientOptions> = {},
  storeOptions: RedisOptions = {},
): Promise<Omit<Harness, 'test'>> {
  const options = { port: server.port, connect: false, ...access }
  const client = await library.open(options)
  after(() => library.close(client))
  return {
    name,
    ttlMs: 1_000,
    open: async () => redisStore(client, { trustRestart: true, connectTimeoutMs: 10_000, ...storeOptions }),
    wait: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
    truth: (key) => rawLease(server, key),
    kill: (claim) => killedHolder(library.name, { port: server.port, connect: false }, claim),
    lostReply: async () => {
      const proxy = await tcpProxy({ port: options.port })
      const proxied = await library.open({ ...options, port: proxy.port })
      return lossyLink(proxied, [proxy], () => library.close(proxied), storeOptions)
    },
  }
}

/** Creates a store whose replies can be dropped without affecting concurrent checks. */
export async function lossyLink(
  client: TestClient,
  proxies: readonly TcpProxy[],
  close: () => void,
  storeOptions: RedisOptions = {},
): Promise<LossyLink> {
  links.push(async () => {
    close()
    await Promise.all(proxies.map((proxy) => proxy.close()))
  })
  const store = redisStore(client, { trustRestart: true, connectTimeoutMs: 10_000, ...storeOptions })
  // Connect first, so that the dropped reply is not part of the handshake.
  await store.probe({ signal: new AbortController().signal })
  return {
    store,
    lose() {
      for (const proxy of proxies) proxy.loseReplies()
    },
    heal() {
      for (const proxy of proxies) proxy.heal()
    },
  }
}

/** Acquires a lease in a child process and kills that process. `options` configures its client. */
export async function killedHolder(library: string, options: object, claim: Claim): Promise<void> {
  const script = fileURLToPath(new URL('./holder.js', import.meta.url))
  const text = JSON.stringify(claim, (_, value) => (typeof value === 'bigint' ? String(value) : value))
  const child = spawn(process.execPath, [script, library, JSON.stringify(options), text], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const ended = once(child, 'exit')
  assert.equal(await firstOutput(child), 'granted\n')
  child.kill('SIGKILL')
  await ended
}
