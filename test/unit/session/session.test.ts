/** The parts shared by the PostgreSQL and MySQL stores, without a server. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { systemEnvironment } from '../../../src/index.js'
import { readinessOf } from '../../../src/stores/sql-session/backend.js'
import { Batches } from '../../../src/stores/sql-session/batches.js'
import { Hold, Holds } from '../../../src/stores/sql-session/holds.js'
import type { Session } from '../../../src/stores/sql-session/session.js'
import { plainClaim } from '../../support/claims.js'

for (const count of [255, 256, 1_000])
  test(`a request queued behind ${count} cancelled ones is sent`, async () => {
    const sent: string[] = []
    const batches = new Batches<'check'>(async (_, requests) => {
      sent.push(...requests.flat())
      return requests.flat()
    })
    void batches.ask('check', ['first'])
    for (let index = 0; index < count; index++) {
      const controller = new AbortController()
      batches.ask('check', ['cancelled'], controller.signal).catch(() => {})
      controller.abort()
    }
    void batches.ask('check', ['live'])
    await new Promise(setImmediate)
    assert.deepEqual(sent, ['first', 'live'])
  })

test('a server of unknown age gets the whole restart grace period', () => {
  assert.equal(readinessOf(Number.NaN, 'started', 0, { trustRestart: false, maxTtlMs: 1_000 }).readyAt, 2_020)
})

test("checking or ending a session does not visit other sessions' leases", () => {
  const { clock } = systemEnvironment()
  const holds = new Holds(clock, () => {})
  const [busy, idle] = [{ carry() {} }, { carry() {} }] as unknown as [Session, Session]
  const hold = new Hold(plainClaim('owner', { ttlMs: 600_000 }), { id: '1', line: '' }, busy, clock.now())
  let reads = 0
  const counted = new Proxy(hold, {
    get(target, name) {
      reads++
      return Reflect.get(target, name)
    },
  })
  holds.add(counted)
  reads = 0
  assert.equal(holds.needs(idle), false)
  holds.loseAll(idle)
  assert.equal(reads, 0)

  assert.equal(holds.needs(busy), false, 'not granted yet')
  holds.grant(counted, 1n)
  assert.equal(holds.needs(busy), true)
  hold.until = clock.now()
  assert.equal(holds.needs(busy), false, 'expired')
  holds.prolong(counted, clock.now() + 600_000)
  assert.equal(holds.needs(busy), true, 'renewed by a late reply')
})
