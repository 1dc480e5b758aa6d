import assert from 'node:assert/strict'
import test from 'node:test'
import { Harness, TTL_MS } from '../../../lab/simulation/scenarios/harness.js'

test('a member with a skewed clock has no vote in renewals, since a correction would expire the lease', async () => {
  const harness = new Harness()
  const servers = harness.servers(3)
  const skewed = servers[2]?.environment.clock
  skewed?.stepWall(-5_000)
  const [a, b] = [harness.process('A', servers), harness.process('B', servers)]
  const lease = await a.acquire()
  a.connectOnly(2, 3)
  await harness.advance(2 * TTL_MS)
  skewed?.jump(5_000)
  b.connectOnly(1, 3)
  const other = await b.acquire()
  assert.deepEqual([lease.held, other.held], [false, true], 'the leases overlapped')
})
