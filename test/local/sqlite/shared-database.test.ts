/** The warning about a lease file that has other tables. `matrix/sqlite-copies` tests two drivers on one file. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { connect } from 'holdfast/connect'
import { createLeases } from '../../../src/index.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { type CliFixture, isolatedTest } from '../../support/cli/fixture.js'
import { NOT_ON_WINDOWS } from '../../support/host/platform.js'
import { count, openRaw, withRaw } from '../../support/sqlite/raw.js'

const WARNED = process.platform === 'win32' ? [] : ['HOLDFAST_SHARED_DATABASE']
const CREATE = 'CREATE TABLE orders (id INTEGER)'

function setUp(cli: CliFixture) {
  const codes: string[] = []
  return { path: join(cli.directory, 'app.db'), codes, onWarning: ({ code }) => void codes.push(code) }
}

for (const heartbeat of ['event-loop', 'thread'] as const) {
  isolatedTest(`an application's table causes one warning and no refusal (heartbeat: ${heartbeat})`, async (cli) => {
    const { path, codes, onWarning } = setUp(cli)
    cli.sql(CREATE, path)
    const leases = await connect(`sqlite:${path}`, { heartbeat, onWarning })
    await leases.check()
    const afterCheck = [...codes]
    for (const key of ['a', 'b']) assert.equal(await leases.run(key, () => key), key)
    await leases.close()
    assert.deepEqual([afterCheck, codes], [WARNED, WARNED])
  })
}

for (const [name, use] of Object.entries({
  'run()': (leases) => leases.run('k', () => {}),
  'check()': (leases) => leases.check(),
  'close()': (leases) => leases.close(),
})) {
  isolatedTest(`${name} finds a table that was created after the store opened the file`, async (cli) => {
    const { path, codes, onWarning } = setUp(cli)
    const leases = await connect(`sqlite:${path}`, { onWarning })
    await leases.run('k', () => {})
    cli.sql(CREATE, path)
    await use(leases)
    assert.deepEqual(codes, WARNED)
    await leases.close()
  })
}

isolatedTest("a guard's table causes the warning", async (cli) => {
  const { path, codes, onWarning } = setUp(cli)
  cli.sql('CREATE TABLE holdfast_fences (resource TEXT PRIMARY KEY, fence INTEGER)', path)
  const leases = await connect(`sqlite:${path}`, { onWarning })
  await leases.check()
  await leases.close()
  assert.deepEqual(codes, WARNED)
})

isolatedTest('the listener can write to the database', async (cli) => {
  const { path } = setUp(cli)
  const onWarning = () => void withRaw(path, (raw) => raw.exec('INSERT INTO orders VALUES (1)'), { timeout: 0 })
  const leases = await connect(`sqlite:${path}`, { onWarning })
  await leases.run('k', () => cli.sql(CREATE, path))
  await leases.close()
  assert.equal(count(path, 'orders'), WARNED.length)
})

isolatedTest('the tables of the store, SQLite and Litestream cause no warning', async (cli) => {
  const { path, codes, onWarning } = setUp(cli)
  const leases = await connect(`sqlite:${path}`, { onWarning })
  await leases.once('job', { everyMs: 60_000 }, () => {})
  cli.sql('CREATE TABLE _litestream_seq (id INTEGER PRIMARY KEY AUTOINCREMENT)', path)
  cli.sql('CREATE TABLE _litestream_lock (id INTEGER)', path)
  await leases.run('k', () => {})
  await leases.close()
  for (const table of ['holdfast_records', 'sqlite_sequence']) assert.equal(count(path, 'sqlite_schema', table), 1)
  assert.deepEqual(codes, [])
})

isolatedTest('a passed database causes no warning', async (cli) => {
  const { path, codes, onWarning } = setUp(cli)
  const database = openRaw(path)
  database.exec(CREATE)
  const leases = createLeases(sqliteStore(database), { onWarning })
  await leases.run('k', () => {})
  await leases.close()
  database.close()
  assert.deepEqual(codes, [])
})

isolatedTest(
  'the CLI gives no warning',
  async (cli) => {
    const { path } = setUp(cli)
    cli.sql(CREATE, path)
    const { code, stderr } = await cli.run(['run', '--store', `sqlite:${path}`, 'k', '--', 'true'])
    assert.deepEqual({ code, stderr }, { code: 0, stderr: '' })
  },
  NOT_ON_WINDOWS,
)
