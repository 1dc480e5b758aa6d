import assert from 'node:assert/strict'
import test from 'node:test'
import { setImmediate as settle } from 'node:timers/promises'
import { systemEnvironment } from '../../../src/index.js'
import { Members } from '../../../src/stores/quorum/members.js'
import { Votes } from '../../../src/stores/quorum/votes.js'

test('a member with a failed shard holds no wait queues, although its other shards respond', async () => {
  const failed = new Set()
  const stores = ['a', 'b', 'c'].map((id) => ({
    name: id,
    probe: async () => ({ id, shards: [{ id: `${id}1`, location: id, serverTimeMs: 0 }], partial: failed.has(id) }),
  }))
  const environment = systemEnvironment()
  const members = new Members(stores, { ...environment, clock: { now: () => 0, wall: () => 0 } })
  const arbiters = () => members.arbiters.map(({ id }) => id).join('')
  await Promise.all(members.all.map((member) => member.probe()))
  const [first] = members.all
  const call = { signal: new AbortController().signal }

  failed.add('a')
  await assert.rejects(first.request(call, () => Promise.reject(new Error('the shard is down'))))
  await first.request(call, async () => 'a reply from another shard')
  await settle()
  assert.equal(arbiters(), 'bc')
  const votes = new Votes(3)
  for (const member of members.all) votes.set(member, null)
  assert.equal(votes.countExpected(members.all), 2, 'a loser must not keep its grants while it waits for the shard')

  failed.clear()
  await first.probe()
  assert.equal(arbiters(), 'abc')
})
