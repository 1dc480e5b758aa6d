/** How the conformance suite reaches one Redis server through one client library. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { after, describe, it } from 'node:test'
import { fileURLToPath } from 'node:url'
import { conformance, type Harness, type LossyLink } from '../../../src/conformance/index.js'
import { type TcpProxy, tcpProxy } from '../../../src/faults/index.js'
import type { Claim } from '../../../src/store.js'
import { redisStore } from '../../../src/stores/redis.js'
import { firstOutput } from '../child.js'
import type { RedisServer } from '../servers/redis.js'
import type { ClientLibrary, ClientOptions, TestClient } from '../servers/redis-clients.js'
import { rawLease } from './raw.js'

type Check = readonly [name: string, run: () => Promise<void>]

/** In place of the suite's 400 ms: some look after a part of it whether a key is still taken, late as a busy machine may be. */
const TTL_MS = 2_000

/** What ends the links that checks have opened. */
const links: (() => Promise<void>)[] = []

/** Runs the whole suite for each, all of them at once and four checks of each: they mostly wait for leases to end. */
export async function conformanceOf(harnesses: readonly Omit<Harness, 'test'>[]) {
  await sideBySide(4, harnesses, () => true)
}

/** The whole suite once, dealt out to harnesses of one backend that do not see each other. */
export async function conformanceSharedBy(harnesses: readonly Omit<Harness, 'test'>[], atOnce = 1) {
  await sideBySide(atOnce, harnesses, (lane, number) => number % harnesses.length === lane)
}

async function sideBySide(
  atOnce: number,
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
      describe(name, { concurrency: atOnce }, () => {
        for (const [check, run] of checks) it(check, run)
      })
    }
  })
}

/** `how`: the user or the transport under test. The servers of tests are young, hence `trustRestart`. */
export async function redisHarness(
  name: string,
  server: RedisServer,
  library: ClientLibrary,
  how: Partial<ClientOptions> = {},
): Promise<Omit<Harness, 'test'>> {
  const options = { port: server.port, connect: false, ...how }
  const given = await library.open(options)
  after(() => library.close(given))
  return {
    name,
    ttlMs: 1_000,
    open: async () => redisStore(given, { trustRestart: true, connectTimeoutMs: 10_000 }),
    wait: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
    truth: (key) => rawLease(server, key),
    kill: (claim) => killedHolder(library.name, { port: server.port, connect: false }, claim),
    lostReply: async () => {
      const proxy = await tcpProxy({ port: options.port })
      const proxied = await library.open({ ...options, port: proxy.port })
      return lossyLink(proxied, [proxy], () => library.close(proxied))
    },
  }
}

/** Of one check alone, which loses its replies while others go on. */
export async function lossyLink(
  client: TestClient,
  proxies: readonly TcpProxy[],
  close: () => void,
): Promise<LossyLink> {
  links.push(async () => {
    close()
    await Promise.all(proxies.map((proxy) => proxy.close()))
  })
  const store = redisStore(client, { trustRestart: true, connectTimeoutMs: 10_000 })
  // Connected: what is lost before that was never asked.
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

/** `options`: what its library opens a client with. */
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
