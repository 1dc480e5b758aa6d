/** A promoted server may lack the newest leases, so the tables grant no free key until those have ended. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { call, claimOf, hold, nextFence, SKIP_WAIT } from '../../support/checks/table-failover.js'
import {
  assertWaits,
  failoverWaitTests,
  mysqlWaitTests,
  postgresWaitTests,
} from '../../support/checks/table-promotion-wait.js'
import { rowsOnly } from '../../support/mysql/table-fixture.js'
import { openPool } from '../../support/postgres/table.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { promotedPostgres } from '../../support/servers/postgres.js'
import { mysqlPair } from '../../support/servers/table-pairs.js'
import { until } from '../../support/waiting/until.js'

const HOUR_MS = 3_600_000

describe('after a promotion', { concurrency: true }, () => {
  postgresWaitTests('PostgreSQL')
  failoverWaitTests('MariaDB', mysqlPair)
  mysqlWaitTests('mariadb')

  test('MariaDB: a renewal on a replica that accepts writes does not start the wait early', async (t) => {
    const { replica, primary, cutOff, failOver } = await mysqlPair(t)
    const held = await hold(primary)
    await cutOff()
    const pool = replica.pool({ user: 'root' })
    t.after(() => pool.end().catch(() => {}))
    const store = mysqlTableStore(pool)
    await assert.rejects(store.acquire(claimOf(), call), /replica/)
    const renewAndRead = async () => {
      assert.equal((await store.renew(held, call)).kind, 'renewed')
      await sleep(100)
      return replica.sql(
        `SELECT CONCAT(fence_floor) FROM ${replica.config.database}.holdfast_leases WHERE name = 'primary'`,
      )
    }
    for (let renewals = 0; renewals < 5; renewals++) assert.deepEqual(await renewAndRead(), ['1'])
    await failOver()
    await until('the promoted server is recorded', async () => `${await renewAndRead()}` === '2')
  })

  test('PostgreSQL proves by a checkpoint or by its start that the promotion is older', async (t) => {
    const server = await promotedPostgres()
    t.after(() => server.end())
    await server.sql('create role app login; grant create on database postgres to app')
    const open = (schema: string, user = 'postgres') => postgresTableStore(openPool(server, { user }), { schema })
    const restart = async () => {
      await server.sql('checkpoint')
      await server.stop()
      await server.start()
    }
    server.stepClock(0)
    await restart()
    await assertWaits(open('noticed'))
    server.stepClock(HOUR_MS)
    await server.sql('checkpoint')
    await nextFence(open('noticed'))
    await nextFence(open('by_start'))

    // Crash recovery hides whether the server started as a primary.
    await server.stopNow()
    await server.start()
    await server.sql('checkpoint')
    await nextFence(open('noticed'))
    server.stepClock(HOUR_MS)
    await nextFence(open('by_checkpoint'))

    await server.sql('revoke execute on function pg_control_checkpoint from public')
    await assertWaits(open('restricted', 'app'))
    server.stepClock(-HOUR_MS)
    await assertWaits(open('restricted', 'app'))
    const [highest] = await server.sql('select max(fence) from restricted.lease_fences where bucket < -1')
    assert.ok(BigInt(highest) < 0n, 'the time is not taken for a token')
  })

  test('PostgreSQL proves it by its WAL writer, so that dropped tables do not wait again', async (t) => {
    const server = await promotedPostgres()
    t.after(() => server.end())
    server.stepClock(0)
    await server.stopNow()
    await server.start()
    await assertWaits(postgresTableStore(openPool(server)))
    server.stepClock(HOUR_MS)
    await server.sql('drop schema holdfast cascade')
    await server.sql('checkpoint')
    await nextFence(postgresTableStore(openPool(server)))
  })

  test('MariaDB proves by a grant that the promotion is older, and undoes a grant that overtook one', async (t) => {
    const server = await mariadbServer(['performance-schema=OFF'])
    const pool = server.pool()
    t.after(() => pool.end().finally(() => server.end()))
    const promote = () => server.sql('SET GLOBAL server_id = @@global.server_id + 1')
    await nextFence(mysqlTableStore(pool))
    await promote()
    await hold(mysqlTableStore(pool, SKIP_WAIT))
    await assertWaits(mysqlTableStore(pool))
    // This is what 0.9.5 would have stored an hour ago.
    await pool.query(
      `UPDATE holdfast_leases SET fence = fence - 3600000000, granted_at = granted_at - 3600000000 WHERE state = 1`,
    )
    await pool.query("UPDATE holdfast_leases SET owner = NULL, granted_at = 0 WHERE name = 'primary'")
    await nextFence(mysqlTableStore(pool))

    let promoted: Promise<unknown> | undefined
    const overtaking = mysqlTableStore(
      rowsOnly(pool, async (text) => {
        if (/SET fence = GREATEST/.test(text)) promoted ??= promote()
        await promoted
        return text
      }),
    )
    const claim = claimOf()
    await assertWaits(overtaking, claim)
    assert.equal(await overtaking.inspect(claim.key, call), null)

    await pool.query("UPDATE holdfast_leases SET granted_at = granted_at + 3600000000 WHERE name = 'primary'")
    await assertWaits(overtaking)
  })
})
