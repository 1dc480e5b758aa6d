/** Runs the conformance suite on quorums of three to five memory stores, and on a nested quorum. */
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import type { Key, Store } from '../../../src/store.js'
import { type MemoryServer, memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { conformance } from '../../../src/verification/conformance/index.js'
import { faultyStore } from '../../../src/verification/faults/index.js'

const environment = virtualEnvironment(1)
const servers = (count: number, name: string) =>
  Array.from({ length: count }, (_, i) =>
    memoryServer({ environment: environment.machine(`${name} ${i}`), detachable: true }),
  )
const quorum = (members: readonly Store[]) => quorumStore(members, { allowLocalMembers: true, environment })

/** Returns the key's owner if a majority of the servers has a lease. */
function truth(all: readonly MemoryServer[], key: Key) {
  const rows = all.flatMap((server) => server.truth(key) ?? [])
  if (rows.length <= all.length / 2) return null
  const [first] = rows
  return { owner: first?.owner ?? null }
}

for (const count of [3, 4, 5]) {
  const all = servers(count, `of ${count}`)
  await conformance({
    name: `quorum of ${count}`,
    fenceEstimates: true,
    test,
    open: async () => quorum(all.map((server) => server.connect())),
    truth: async (key) => truth(all, key),
    wait: environment.advance,
    environment,
    slackMs: 20,
  })
}

// A member that grants late has a higher token than the holder. Here its counter is ahead, and its replies are last.
const uneven = servers(3, 'uneven')
function withHigherTokens(member: Store): Store {
  const acquire: Store['acquire'] = async (claim, call) => {
    const outcome = await member.acquire({ ...claim, fenceFloor: claim.fenceFloor + 6_000n }, call)
    for (let turn = 0; turn < 50; turn++) await null
    return outcome
  }
  return { ...faultyStore(member, { clock: environment.clock }), acquire }
}
await conformance({
  name: 'quorum whose last member grants higher tokens',
  fenceEstimates: true,
  test: (name, run) => /list: everything|expiry: never before/.test(name) && test(name, run),
  open: async () => quorum(uneven.map((server, i) => (i < 2 ? server.connect() : withHigherTokens(server.connect())))),
  wait: environment.advance,
  environment,
  slackMs: 20,
})

const groups = [0, 1, 2].map((group) => servers(3, `group ${group}`))
await conformance({
  name: 'quorum of quorums',
  fenceEstimates: true,
  test,
  open: async () => quorum(groups.map((group) => quorum(group.map((server) => server.connect())))),
  wait: environment.advance,
  environment,
  slackMs: 20,
})
