/** Neither a deploy nor an upgrade may shorten the wait after a promotion. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { describe, type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import { Redis } from 'ioredis'
import type { Store } from '../../src/index.js'
import { call, hold } from '../support/checks/table-failover.js'
import { assertDefaultWait, assertWaits, claimFor } from '../support/checks/table-promotion-wait.js'
import { openPool } from '../support/postgres/table.js'
import { pair, untilSynced } from '../support/redis/promotion.js'
import { mariadbServer } from '../support/servers/mariadb.js'
import { postgresServer, promoteInPlace } from '../support/servers/postgres.js'
import { until } from '../support/waiting/until.js'
import { listKeys } from './pair.js'
import { current, previous, releaseOf, releasesSince, type Version } from './versions.js'

interface Deployment {
  /** Opens a store on the present primary. Each site has its own tables or prefix. */
  open(version: Version, site: string): Promise<Store>
  url(site: string): string
  promote(): Promise<unknown>
}

async function redis(t: TestContext): Promise<Deployment> {
  const { old, next, promote } = await pair(t)
  let { server } = old
  return {
    async open(version, prefix) {
      await server.send('MSET', `${prefix}:born`, '0'.repeat(40), `${prefix}:fence`, 1)
      const template = new Redis({ host: '127.0.0.1', port: server.port, lazyConnect: true })
      const store = (await version.load('./redis')).redisStore(template, { prefix })
      t.after(() => store.close())
      return store
    },
    url: (site) => `${server.url()}?prefix=${site}`,
    async promote() {
      await untilSynced(next.server, server)
      await promote()
      server = next.server
    },
  }
}

async function postgres(t: TestContext): Promise<Deployment> {
  const server = await postgresServer()
  t.after(() => server.end())
  return {
    open: async (version, schema) =>
      (await version.load('./postgres')).postgresTableStore(openPool(server), { schema }),
    url: (site) => `${server.url()}?schema=${site}`,
    promote: () => promoteInPlace(server),
  }
}

async function mariadb(t: TestContext) {
  const server = await mariadbServer(['performance-schema=OFF', 'server-id=1'])
  const pools = []
  t.after(() => Promise.allSettled(pools.map((pool) => pool.end())).finally(() => server.end()))
  return {
    server,
    async open(version: Version, database: string) {
      await server.sql(`CREATE DATABASE IF NOT EXISTS ${database}`)
      pools.push(server.pool({ database, connectionLimit: 3 }))
      return (await version.load('./mysql')).mysqlTableStore(pools.at(-1))
    },
    url: (site: string) => `mysql://app@127.0.0.1:${server.port}/${site}`,
    promote: () => server.sql('SET GLOBAL server_id = 3 - @@global.server_id'),
  }
}

/** Who takes a long lease, and who first meets the promotion. */
const SITES: [site: string, holder: Version, first: Version][] = [
  ['new_new', current, current],
  ['new_old', current, previous],
  ['old_new', previous, current],
]

/** Each release, and the wait that follows its long lease. 0.11.0 was the first to store the longest wait. */
const UPGRADES = [releaseOf('0.10.0'), ...releasesSince('0.11.0')].map(
  (release) => [`after_${release.name}`, release, release.isAtLeast('0.11.0') ? 31_000 : 11_000] as const,
)

describe('across a promotion', { concurrency: true }, () => {
  for (const start of [redis, postgres, mariadb])
    test(`${start.name}: both versions wait for the longest TTL that either, or a release, has stored`, async (t) => {
      const { open, url, promote } = await start(t)
      for (const [site, holder] of SITES) {
        await hold(await open(previous, site), claimFor(10_000, 'first'))
        await hold(await open(holder, site), claimFor(30_000, 'long'))
        // The first grant of a store also prunes, and closing waits for that.
        for (const version of [previous, current]) {
          const store = await open(version, site)
          const leases = (await version.load('.')).createLeases(store, { onWarning: assert.fail })
          await leases.run('other', () => {})
          assert.deepEqual(
            (await listKeys(leases)).filter((key) => key !== 'first'),
            ['long'],
          )
          await leases.close().finally(() => store.close())
        }
      }
      for (const [site, release] of UPGRADES) {
        const store = await open(release, site)
        await hold(store, claimFor(30_000, 'long'))
        await store.close()
      }
      const doctor = [previous.cli, 'doctor', '--store', url('new_old')]
      await promisify(execFile)(process.execPath, doctor)

      const from = performance.now()
      await promote()
      for (const [site, , waitMs] of UPGRADES) await assertDefaultWait(await open(current, site), waitMs, from)
      for (const [site, , first] of SITES) {
        const [before, after] = [await open(previous, site), await open(current, site)]
        await assertDefaultWait(first === current ? after : before, 31_000, from)
        for (const store of [before, after]) assert.ok((await assertWaits(store, claimFor(10_000))) > 11_000)
      }
    })

  test('mariadb: the previous version waits after a fail-back that a renewal has made visible', async (t) => {
    const { server, open, promote } = await mariadb(t)
    const store = await open(current, 'shop')
    const leader = await hold(store)
    await promote()
    await store.renew(leader, call)
    const primary = "SELECT CONCAT(fence_floor) FROM shop.holdfast_leases WHERE name = 'primary'"
    await until('the second server is recorded', async () => `${await server.sql(primary)}` === '2')
    await promote()
    await assertDefaultWait(await open(previous, 'shop'), 31_000)
  })
})
