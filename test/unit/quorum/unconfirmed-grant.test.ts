/**
 * An acquire is retried with the same owner token while one member's replies are lost, so that member has an
 * unconfirmed grant. If it is revoked there, the holder must not recreate it. Only about one random schedule in a
 * million reaches this case.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { delayReply, faultyStore, loseReply, pass } from '../../../src/verification/faults/index.js'
import { plainClaim } from '../../support/core/claims.js'

const TTL_MS = 1_000
const call = { signal: new AbortController().signal }

/** Returns whether the revoked grant was recreated, or `null` if the timing did not produce an unconfirmed grant. */
async function isRecreated(name: string, lossyMember: number, secondAfterMs: number): Promise<boolean | null> {
  const env = virtualEnvironment(name)
  const servers = [0, 1, 2].map((index) => memoryServer({ environment: env.machine(`${index}`) }))
  let isFaulty = false
  const members = servers.map((server, index) =>
    faultyStore(server.connect(), {
      clock: env.clock,
      plan: (operation) =>
        !isFaulty || operation !== 'acquire' ? pass : index === lossyMember ? loseReply : delayReply(30),
    }),
  )
  const store = quorumStore(members, { allowLocalMembers: true, environment: env })
  const key = { namespace: 'default', name }
  const claim = plainClaim('owner', { key, ttlMs: TTL_MS, queue: true })
  await env.runUntil(store.acquire(plainClaim('earlier', { key: { ...key, name: 'earlier' } }), call))
  await env.runUntil(store.watch?.(claim, () => {}, call) ?? Promise.reject())
  isFaulty = true
  const first = store.acquire(claim, call)
  await env.advance(secondAfterMs)
  const second = store.acquire(claim, call).catch(() => null)
  const outcome = await env.runUntil(first)
  await env.runUntil(second)
  isFaulty = false
  const lossyServer = servers[lossyMember]
  if (outcome.kind !== 'granted' || !lossyServer?.truth(key)) return null
  await lossyServer.connect().revoke?.(key, { force: true }, call)
  const held = { ...claim, fence: outcome.fence }
  assert.equal((await env.runUntil(store.renew(held, call))).kind, 'renewed')
  await env.advance(TTL_MS / 3)
  return lossyServer.truth(key) !== null
}

test('an unconfirmed grant is not recreated after it is revoked', async () => {
  let exercised = 0
  for (const lossyMember of [0, 1, 2])
    for (const secondAfterMs of [55, 60, 70, 80])
      for (let number = 0; number < 6; number++) {
        const recreated = await isRecreated(`key ${number}`, lossyMember, secondAfterMs)
        assert.notEqual(recreated, true, `key ${number}, member ${lossyMember}, retried after ${secondAfterMs} ms`)
        if (recreated === false) exercised++
      }
  assert.ok(exercised > 10, `only ${exercised} runs produced an unconfirmed grant`)
})
