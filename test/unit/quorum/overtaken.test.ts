/**
 * An owner is asked for twice, since the first answer took too long, and one member's answer is lost: its claim stands there unheard. What an operator
 * takes away there must stay away, whatever the second question comes to. Found by the simulator, once in a million schedules.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { delayReply, faultyStore, loseReply, pass } from '../../../src/faults/index.js'
import { virtualEnvironment } from '../../../src/simulation/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { plainClaim } from '../../support/claims.js'

const TTL_MS = 1_000
const call = { signal: new AbortController().signal }

/** Whether the member whose answers were lost has the lease again after it was freed there; `null` where it never came so far. */
async function comesBack(name: string, silent: number, secondAfterMs: number): Promise<boolean | null> {
  const env = virtualEnvironment(name)
  const servers = [0, 1, 2].map((index) => memoryServer({ environment: env.machine(`${index}`) }))
  let isBad = false
  const members = servers.map((server, index) =>
    faultyStore(server.connect(), {
      clock: env.clock,
      plan: (operation) => (!isBad || operation !== 'acquire' ? pass : index === silent ? loseReply : delayReply(30)),
    }),
  )
  const store = quorumStore(members, { allowLocalMembers: true, environment: env })
  const key = { namespace: 'default', name }
  const claim = plainClaim('owner', { key, ttlMs: TTL_MS, queue: true })
  await env.runUntil(store.acquire(plainClaim('earlier', { key: { ...key, name: 'earlier' } }), call))
  await env.runUntil(store.watch?.(claim, () => {}, call) ?? Promise.reject())
  isBad = true
  const first = store.acquire(claim, call)
  await env.advance(secondAfterMs)
  const second = store.acquire(claim, call).catch(() => null)
  const outcome = await env.runUntil(first)
  await env.runUntil(second)
  isBad = false
  const taken = servers[silent]
  if (outcome.kind !== 'granted' || !taken?.truth(key)) return null
  await taken.connect().revoke?.(key, { force: true }, call)
  const held = { ...claim, fence: outcome.fence }
  assert.equal((await env.runUntil(store.renew(held, call))).kind, 'renewed')
  await env.advance(TTL_MS / 3)
  return taken.truth(key) !== null
}

test('a lease that was freed where its grant went unheard is not taken again there', async () => {
  let came = 0
  for (const silent of [0, 1, 2])
    for (const secondAfterMs of [55, 60, 70, 80])
      for (let number = 0; number < 6; number++) {
        const isBack = await comesBack(`key ${number}`, silent, secondAfterMs)
        assert.notEqual(isBack, true, `key ${number}, member ${silent}, asked again after ${secondAfterMs} ms`)
        if (isBack === false) came++
      }
  assert.ok(came > 10, `only ${came} of them came so far`)
})
