import assert from 'node:assert/strict'
import { test } from 'node:test'
import { postgresServer, postgresStandby } from '../../support/servers/postgres.js'
import { until } from '../../support/waiting/until.js'

test('a PostgreSQL standby is promoted although it has yet to replay a vacuum', async (t) => {
  const primary = await postgresServer()
  t.after(() => primary.end())
  await primary.sql('create table numbers as select generate_series(1, 100)')
  primary.configure('max_standby_streaming_delay = 0', 'max_standby_archive_delay = 0')
  const standby = await postgresStandby(primary)
  t.after(() => standby.end())
  const untilTrue = (condition) =>
    until(condition, async () => `${await standby.sql(`select ${condition}`)}` === 'true')

  await untilTrue("exists (select from pg_stat_wal_receiver where status = 'streaming')")
  await standby.sql('select pg_wal_replay_pause()')
  for (const statement of ['delete from numbers', 'vacuum numbers', 'checkpoint']) await primary.sql(statement)
  await untilTrue(`pg_last_wal_receive_lsn() >= '${await primary.sql('select pg_current_wal_flush_lsn()')}'`)

  await standby.promote()
  assert.deepEqual(await standby.sql('select pg_is_in_recovery()'), ['false'])
})
