import assert from 'node:assert/strict'
import test from 'node:test'
import { Harness, TTL_MS } from '../../../src/simulation/scenarios/harness.js'

test('a member whose clock is wrong has no vote in a renewal either: to set it right would end the lease there', async () => {
  const stage = new Harness()
  const servers = stage.servers(3)
  const wrong = servers[2]?.environment.clock
  wrong?.stepWall(-5_000)
  const [a, b] = [stage.process('A', servers), stage.process('B', servers)]
  const lease = await a.acquire()
  a.connectOnly(2, 3)
  await stage.advance(2 * TTL_MS)
  wrong?.jump(5_000)
  b.connectOnly(1, 3)
  const other = await b.acquire()
  assert.deepEqual([lease.held, other.held], [false, true], 'two held the key at once')
})
