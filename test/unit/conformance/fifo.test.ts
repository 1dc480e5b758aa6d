/** Tests the suite's wait queue checks against correct and faulty queues. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import type { Store } from '../../../src/store.js'
import { type MemoryServer, memoryServer } from '../../../src/stores/memory.js'
import { collect } from './collect.js'

interface Faults {
  readonly newcomersPass?: boolean
  readonly leaverStays?: boolean
  readonly entriesNeverExpire?: boolean
  /** What a release with a successor does. */
  readonly handover?: 'is correct' | 'ignores the owner' | 'empties the queue' | 'keeps the key'
}

/** As on Redis, the first waiter loses its place if it leaves a free key unclaimed for this long. */
const RESERVATION_MS = 1_000

interface Entry {
  readonly owner: string
  until: number
}

/** Runs the suite on a memory store with a wait queue, whose entries last for the TTL of their claims. */
async function certify(faults: Faults, ttlMs = 400) {
  const environment = virtualEnvironment('queue')
  const server = memoryServer({ environment })
  const queues = new Map<string, Entry[]>()
  const connect = () => withQueue(server, queues, environment.clock.now.bind(environment.clock), faults)
  return collect(() => connect, {
    open: async () => connect(),
    wait: (ms) => environment.advance(ms),
    environment,
    ttlMs,
  })
}

function withQueue(server: MemoryServer, queues: Map<string, Entry[]>, now: () => number, faults: Faults): Store {
  const right = server.connect()
  const traits = { ...right.traits, order: 'fifo' as const }
  return {
    ...right,
    traits,
    tuning: { ...right.tuning, handsOver: faults.handover !== undefined },
    probe: async (call) => ({ ...(await right.probe(call)), traits }),
    async acquire(claim, call) {
      const id = JSON.stringify(claim.key)
      const queue = (queues.get(id) ?? []).filter(({ until }) => faults.entriesNeverExpire || until > now())
      queues.set(id, queue)
      const entry = queue.find(({ owner }) => owner === claim.owner)
      const isFirst = queue.length === 0 || queue[0] === entry || server.truth(claim.key)?.owner === claim.owner
      const mayAcquire = isFirst || (faults.newcomersPass && !entry)
      const outcome = mayAcquire ? await right.acquire(claim, call) : ({ kind: 'held', queued: false } as const)
      if (outcome.kind === 'granted' && entry) queue.splice(queue.indexOf(entry), 1)
      if (outcome.kind !== 'held' || !claim.queue) return outcome
      if (entry) entry.until = now() + claim.ttlMs
      else queue.push({ owner: claim.owner, until: now() + claim.ttlMs })
      return { ...outcome, queued: true }
    },
    async release(ref, call) {
      const queue = queues.get(JSON.stringify(ref.key)) ?? []
      const entry = queue.findIndex(({ owner }) => owner === ref.owner)
      if (entry >= 0 && !faults.leaverStays) queue.splice(entry, 1)
      const handover = call.hasSuccessor && faults.handover
      if (handover === 'keeps the key') return { kind: 'released' }
      if (handover === 'empties the queue') queue.length = 0
      const owner = (handover === 'ignores the owner' && server.truth(ref.key)?.owner) || ref.owner
      const outcome = await right.release({ ...ref, owner }, call)
      if (outcome.kind === 'released' && queue[0]) queue[0].until = Math.min(queue[0].until, now() + RESERVATION_MS)
      return outcome
    },
  }
}

test('a store with a correct wait queue passes the order checks', async () => {
  for (const ttlMs of [400, 2_000]) {
    const { failed, tests } = await certify({ handover: 'is correct' }, ttlMs)
    assert.deepEqual([...failed], [])
    assert.equal(tests.filter((name) => name.startsWith('order: ')).length, 3)
  }
})

test('control: an entry that a release leaves behind is found although its reservation times out', async () => {
  const { failed } = await certify({ leaverStays: true }, 2_000)
  assert.deepEqual([...failed.keys()], ['order: a release gives up the place in line'])
})

for (const [faults, check] of [
  [{ newcomersPass: true }, 'order: those in line are served in order, and nobody passes them'],
  [{ leaverStays: true }, 'order: a release gives up the place in line'],
  [{ entriesNeverExpire: true }, 'order: the place of a waiter that went away expires'],
] as const) {
  test(`control: ${Object.keys(faults)[0]} is found by the check meant for it and no other`, async () => {
    const { failed } = await certify(faults)
    assert.deepEqual([...failed.keys()], [check])
  })
}

for (const [handover, check] of [
  ['ignores the owner', /a former holder cannot pass on/],
  ['empties the queue', /keeps its turn/],
  ['keeps the key', /the successor gets a higher token.*a successor that never comes/],
] as const) {
  test(`control: a handover that ${handover} is found`, async () => {
    assert.match([...(await certify({ handover })).failed.keys()].join(), check)
  })
}
