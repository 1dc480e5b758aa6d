/** The tests that `node.test.ts` runs on each newer Node.js version. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases } from '../../src/index.js'
import { sqliteStore } from '../../src/stores/sqlite.js'
import { conformanceOf, redisHarness } from '../support/redis/harness.js'
import { redisServer } from '../support/servers/redis.js'
import { CLIENTS } from '../support/servers/redis-clients.js'
import { Actor } from '../support/sqlite/actors.js'
import { cliSmokeTest, conformanceChecks } from './checks.js'

const directory = mkdtempSync(join(tmpdir(), 'holdfast-matrix-'))
const path = join(directory, 'leases.db')
after(() => rmSync(directory, { recursive: true, force: true }))

test(`Node.js ${process.versions.node} uses node:sqlite`, async (t) => {
  const { DatabaseSync } = process.getBuiltinModule('node:sqlite') as {
    DatabaseSync: { prototype: { prepare(): unknown } }
  }
  const prepare = t.mock.method(DatabaseSync.prototype, 'prepare')
  const leases = createLeases(sqliteStore({ path }))
  await leases.run('k', () => {})
  await leases.close()
  assert.ok(prepare.mock.callCount() > 0)
})

describe('SQLite', async () => {
  await conformanceChecks({
    name: 'node:sqlite',
    ttlMs: 400,
    open: async () => sqliteStore({ path }),
    wait: (ms) => sleep(ms),
    async kill(claim) {
      const actor = await new Actor(path).ready()
      await actor.acquire(claim)
      await actor.kill()
    },
    deathSeenWithinMs: 2_000,
  })
  cliSmokeTest('node:sqlite')
})

describe('Redis', async () => {
  const server = await redisServer()
  after(() => server.end())
  const library = CLIENTS.find(({ name }) => name === 'ioredis 6')
  assert.ok(library)
  await conformanceOf([{ ...(await redisHarness('Redis', server, library)), ttlMs: 400 }])
  cliSmokeTest('Redis', server.url())
})
