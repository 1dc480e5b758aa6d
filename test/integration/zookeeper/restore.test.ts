import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'

test('a running client continues on a server that has lost its data, and warns about the tokens', async (t) => {
  const server = await zookeeperServer()
  t.after(() => server.end())
  const warnings: string[] = []
  const store = zookeeperStore({ servers: server.address, sessionTimeoutMs: 4_000 })
  const onWarning = ({ code }) => warnings.push(code)
  await using leases = createLeases(store, { ttlMs: 4_000, waitForStore: true, onWarning })
  for (let n = 0; n < 20; n++) await leases.run('k', () => {})
  assert.ok(!warnings.includes('HOLDFAST_FENCE_WENT_BACK'))
  await server.kill()
  rmSync(join(server.home, 'data/version-2'), { recursive: true })
  await server.start()
  await leases.run('k', { waitMs: 20_000 }, () => {})
  assert.ok(warnings.includes('HOLDFAST_FENCE_WENT_BACK'))
})
