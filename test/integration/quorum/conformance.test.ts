/** The whole suite on a quorum of three real Redis servers. */
import { after } from 'node:test'
import { tcpProxy } from '../../../src/faults/index.js'
import type { Claim, Key } from '../../../src/store.js'
import { conformanceSharedBy, killedHolder } from '../../support/redis/harness.js'
import { forgetfulServers, introduced, openQuorum, QUORUM_LIBRARY } from '../../support/redis/quorum.js'
import { rawLease } from '../../support/redis/raw.js'

/** Each with keys and fences of its own on the same servers. */
const LANES = ['a', 'b', 'c', 'd']
/** The leases of the suite are so short that a busy machine would look like a silent member. */
const PATIENT = { memberTimeoutMs: 3_000 }
const TTL_MS = 600

const servers = await forgetfulServers(3)
after(() => Promise.all(servers.map((server) => server.end())))
const ports = servers.map(({ port }) => port)

await conformanceSharedBy(LANES.map(harness))

function harness(prefix: string) {
  // They were started a moment ago.
  const options = { trustRestart: true, prefix }

  /** The owner that more than half of the servers have. Each has a fence of its own for it. */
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
    const store = await openQuorum(proxied, options, PATIENT)
    // Connected: what is lost before that was never asked.
    await introduced(store)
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
    open: () => openQuorum(ports, options, PATIENT).then(introduced),
    wait: (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms)),
    ttlMs: TTL_MS,
    truth,
    kill: (claim: Claim) => killedHolder(QUORUM_LIBRARY, { members: ports, prefix }, claim),
    lostReply,
  }
}
