import assert from 'node:assert/strict'
import { RequestGate } from '../../support/checks/every-step.js'
import { plainClaim } from '../../support/core/claims.js'
import { call, hold, key, unevenServers } from './fixture.js'
import { virtualTest } from './virtual-test.js'

virtualTest('tokens rise whenever members lose their grants, even without the highest counter', async (environment) => {
  const gate = new RequestGate()
  const requests = await gate.atEveryStep(async () => {
    const servers = await unevenServers(environment)
    const [first, next] = [servers.connect(), servers.connect()]
    for (const member of [first.a, first.b, first.c]) gate.wrap(member, ['acquire', 'renew'])
    const loseGrants = () => Promise.all([next.b, next.c].map((member) => member.revoke(key, { force: true }, call)))
    return {
      operation: () => first.store.acquire(plainClaim('first', { key, ttlMs: 10_000 }), call),
      interrupt: loseGrants,
      async check(outcome, wasInterrupted) {
        if (outcome.status === 'rejected' || outcome.value.kind !== 'granted') return assert.ok(wasInterrupted)
        await loseGrants()
        next.a.hang()
        assert.ok((await hold(next.store, 'next')).fence > outcome.value.fence, "the next holder's token is lower")
      },
    }
  })
  assert.ok(requests.includes('renew'), 'no token was written back')
})

virtualTest("a renewal's floor also reaches the members whose own token is lower", async (environment) => {
  const { connect } = await unevenServers(environment)
  const [first, next] = [connect(), connect()]
  const held = await hold(first.store, 'first')
  const fenceFloor = held.fence + 1_000n
  assert.equal((await first.store.renew({ ...held, fenceFloor }, call)).kind, 'renewed')
  await first.store.release(held, call)
  next.a.hang()
  assert.ok((await hold(next.store, 'next')).fence > fenceFloor, "the next holder's token is below the floor")
})
