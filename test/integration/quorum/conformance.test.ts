/** Runs the conformance suite on a quorum of three real Redis servers. */
import { after } from 'node:test'
import type { Claim, Key } from '../../../src/store.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { conformanceSharedBy, killedHolder } from '../../support/redis/harness.js'
import { openQuorum, QUORUM_LIBRARY, volatileServers, waitForAllVotes } from '../../support/redis/quorum.js'
import { rawLease } from '../../support/redis/raw.js'

/** Key prefixes that let parts of the suite run concurrently on the same servers. */
const PREFIXES = ['a', 'b', 'c', 'd']
/** The suite's TTLs are so short that the default member timeout would expire on a loaded machine. */
const LONG_TIMEOUT = { memberTimeoutMs: 3_000 }
const TTL_MS = 600

const servers = await volatileServers(3)
after(() => Promise.all(servers.map((server) => server.end())))
const ports = servers.map(({ port }) => port)

await conformanceSharedBy(PREFIXES.map(harness))

function harness(prefix: string) {
  // The servers have just started, so skip the restart grace period.
  const options = { trustRestart: true, prefix }

  /** Returns the owner on a majority of the servers. Fencing tokens are omitted, since they can differ by server. */
  const truth = async (key: Key) => {
    const rows = await Promise.all(servers.map((server) => rawLease(server, key, prefix)))
    const [held] = rows.filter(
      (row) => row && rows.filter((each) => each?.owner === row.owner).length > rows.length / 2,
    )
    return held ? { owner: held.owner } : null
  }

  const lostReply = async () => {
    const proxies = await Promise.all(ports.map((port) => tcpProxy({ port })))
    after(() => Promise.all(proxies.map((proxy) => proxy.close())))
    const proxied = proxies.map(({ port }) => port)
    const store = await openQuorum(proxied, options, LONG_TIMEOUT)
    // Connect first. Otherwise the proxies would drop the handshake instead of the reply under test.
    await waitForAllVotes(store)
    return {
      store,
      lose: () => {
        for (const proxy of proxies) proxy.loseReplies()
      },
      heal: () => {
        for (const proxy of proxies) proxy.heal()
      },
    }
  }

  return {
    name: `quorum of 3 on Redis, ${prefix}`,
    open: () => openQuorum(ports, options, LONG_TIMEOUT).then(waitForAllVotes),
    wait: (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms)),
    ttlMs: TTL_MS,
    truth,
    kill: (claim: Claim) => killedHolder(QUORUM_LIBRARY, { members: ports, prefix }, claim),
    lostReply,
  }
}
