import assert from 'node:assert/strict'
import type { VirtualEnvironment } from '../../../lab/simulation/index.js'
import type { HeldRef, Store } from '../../../src/store.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { type FaultyStore, faultyStore } from '../../../src/verification/faults/index.js'
import { plainClaim } from '../../support/core/claims.js'

export const call = { signal: new AbortController().signal }
export const key = { namespace: 'default', name: 'k' }

export async function hold(store: Store, owner: string, fenceFloor = 0n): Promise<HeldRef> {
  const claim = plainClaim(owner, { key, ttlMs: 10_000, fenceFloor })
  const outcome = await store.acquire(claim, call)
  assert.ok(outcome.kind === 'granted')
  return { ...claim, fence: outcome.fence }
}

/** Three memory servers whose counters differ, so that each grants its own fencing token. */
export async function unevenServers(environment: VirtualEnvironment) {
  const servers = ['a', 'b', 'c'].map((name) =>
    memoryServer({ environment: environment.machine(name), detachable: true }),
  )
  for (const [index, server] of servers.entries())
    await server.connect().release(await hold(server.connect(), 'setup', 2n ** BigInt(60 - index)), call)
  let clients = 0
  return {
    owners: () => servers.map((server) => server.truth(key)?.owner),
    /** Returns a quorum and its link to each server. Successive clients list the members in opposite orders. */
    connect() {
      const links = servers.map((server) => faultyStore(server.connect(), { clock: environment.clock }))
      const store = quorumStore(clients++ % 2 ? links.toReversed() : links, { allowLocalMembers: true, environment })
      const [a, b, c] = links as [FaultyStore, FaultyStore, FaultyStore]
      return { store: store as Required<Store>, a, b, c }
    },
  }
}
