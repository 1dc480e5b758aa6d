import assert from 'node:assert/strict'
import test from 'node:test'
import { Stage, TTL_MS } from '../../../src/simulation/scenarios/stage.js'

test('a member whose clock is wrong has no vote in a renewal either: to set it right would end the lease there', async () => {
  const stage = new Stage()
  const servers = stage.servers(3)
  const wrong = servers[2]?.environment.clock
  wrong?.stepWall(-5_000)
  const [a, b] = [stage.process('A', servers), stage.process('B', servers)]
  const lease = await a.gets()
  a.reaches(2, 3)
  await stage.pass(2 * TTL_MS)
  wrong?.jump(5_000)
  b.reaches(1, 3)
  const other = await b.gets()
  assert.deepEqual([lease.held, other.held], [false, true], 'two held the key at once')
})
