/** `check()` and `holdfast doctor` test the user's privileges without waiting for a backup, or for each other. */
import assert from 'node:assert/strict'
import { after, describe, type TestContext, test } from 'node:test'
import { createConnection } from 'mysql2/promise'
import { createLeases } from '../../../src/index.js'
import type { Store } from '../../../src/store.js'
import { CREATE_RECORD_TABLE, RECORDS } from '../../../src/stores/mysql/setup.js'
import { mysqlStore, mysqlTableStore } from '../../../src/stores/mysql.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { establishedMysql } from '../../support/servers/mariadb.js'

const cli = cliFixture()
const call = { signal: new AbortController().signal }
const BLOCK_DDL = {
  mariadb: ['BACKUP STAGE START', 'BACKUP STAGE BLOCK_DDL'],
  mysql8: ['LOCK INSTANCE FOR BACKUP'],
}

const recordFindings = async (store: Store) => (await store.probe(call)).findings.filter(({ topic }) => topic)

for (const flavor of ['mariadb', 'mysql8'] as const)
  describe(flavor, async () => {
    const server = await establishedMysql(flavor)
    after(() => server.end())

    function open(t: TestContext, locks: string, config: object): Store {
      const pool = server.pool(config)
      const options = { connectTimeoutMs: 20_000 }
      const store =
        locks === 'table'
          ? mysqlTableStore(pool, options)
          : mysqlStore(() => createConnection({ ...server.config, ...config }), options)
      t.after(() => store.close().then(() => pool.end()))
      return store
    }

    async function holdLock(t: TestContext, statements: readonly string[]): Promise<void> {
      const backup = await createConnection(server.config)
      t.after(() => backup.end())
      for (const statement of statements) await backup.query(statement)
    }

    const waiting = () => server.sql("SELECT info FROM information_schema.processlist WHERE state LIKE 'Waiting%lock'")

    for (const locks of ['session', 'table']) {
      const database = `with_${locks}`
      await server.sql(`CREATE DATABASE ${database}`)
      const check = async (t: TestContext) => {
        const leases = createLeases(open(t, locks, { database }), {
          callTimeoutMs: 8_000,
          ttlMs: 30_000,
          onWarning() {},
        })
        const { findings } = await leases.check()
        return findings.filter(({ message }) => message.includes('record table'))
      }

      test(`${locks}: check() and doctor pass while a backup blocks DDL, and leave no waiting statement`, async (t) => {
        await check(t)
        await holdLock(t, BLOCK_DDL[flavor])
        assert.deepEqual(await check(t), [])
        const url = `mysql://root@127.0.0.1:${server.port}/${database}?locks=${locks}`
        const { code, stdout, stderr } = await cli.run(['doctor', '--store', url])
        assert.equal(code, 0, stdout + stderr)
        assert.doesNotMatch(stdout + stderr, /record table/)
        assert.deepEqual(await waiting(), [])
      })

      test(`${locks}: ten replicas check the missing record table at once`, async (t) => {
        const stores = Array.from({ length: 10 }, () => open(t, locks, { database }))
        for (let round = 0; round < 8; round++)
          assert.deepEqual((await Promise.all(stores.map(recordFindings))).flat(), [])
      })

      for (const lock of ['FLUSH TABLES WITH READ LOCK', `LOCK TABLES ${RECORDS} WRITE`])
        test(`${locks}: the record table is checked during ${lock}`, async (t) => {
          await server.sql(CREATE_RECORD_TABLE)
          await holdLock(t, [lock])
          assert.deepEqual(await recordFindings(open(t, locks, {})), [])
          assert.deepEqual(await waiting(), [])
        })
    }

    test('the check agrees with the server about each way to grant a privilege', async (t) => {
      const ALL = 'SELECT, INSERT, UPDATE, DELETE'
      const database = 'a_b.c'
      const own = `\`${database}\``
      const byRole = (privileges: string) => [
        'CREATE ROLE r_$',
        `GRANT ${privileges} ON ${own}.* TO r_$`,
        'GRANT r_$ TO $',
        `SET DEFAULT ROLE r_$ ${flavor === 'mariadb' ? 'FOR' : 'TO'} $`,
      ]
      const cases = [
        ['GRANT ALL ON *.* TO $'],
        [`GRANT ALL ON ${own}.* TO $`],
        [`GRANT ${ALL} ON ${own}.* TO $`],
        [`GRANT ${ALL}, CREATE VIEW, CREATE TEMPORARY TABLES ON ${own}.* TO $`],
        [`GRANT ${ALL}, CREATE ON \`a\\_%\`.* TO $`],
        [`GRANT SELECT ON ${own}.* TO $`, 'GRANT ALL ON `a\\_`.* TO $', 'GRANT ALL ON test.* TO $'],
        ['GRANT SELECT ON *.* TO $', `GRANT INSERT, UPDATE, DELETE, CREATE ON ${own}.${RECORDS} TO $`],
        [`GRANT SELECT, INSERT, UPDATE, CREATE ON ${own}.${RECORDS} TO $`],
        [`GRANT ${ALL}, CREATE ON ${own}.another TO $`],
        byRole('ALL'),
        byRole('SELECT'),
        // The server applies the grants of the first account to the second, but does not list them.
        [`GRANT ALL ON ${own}.* TO $`, "CREATE USER $@'127.0.0.1'"],
      ]
      if (flavor === 'mysql8')
        for (const name of [own, '`a_b._`', '`a%`'])
          cases.push(['SET GLOBAL partial_revokes = ON', 'GRANT ALL ON *.* TO $', `REVOKE DELETE ON ${name}.* FROM $`])
      await server.sql(`CREATE DATABASE ${own}`)
      const verdicts = new Set<boolean>()
      for (const [index, grants] of cases.entries()) {
        const user = `user${index}`
        await server.sql(...['CREATE USER $', ...grants].map((each) => each.replaceAll('$', user)))
        const store = open(t, 'session', { user, database })
        const connection = await createConnection({ ...server.config, user, database })
        t.after(() => connection.end())
        for (const exists of [true, false]) {
          await server.sql(`USE ${own}`, exists ? CREATE_RECORD_TABLE : `DROP TABLE ${RECORDS}`)
          const findings = await recordFindings(store)
          const use = async () => {
            if (!exists) await connection.query(CREATE_RECORD_TABLE)
            await connection.query(`INSERT INTO ${RECORDS} VALUES ('', '', 0) ON DUPLICATE KEY UPDATE expires_at = 0`)
            await connection.query(`DELETE FROM ${RECORDS} WHERE expires_at = 0`)
          }
          const isUsable = await use().then(
            () => true,
            (error) => assert.match(error.message, /denied/) ?? false,
          )
          verdicts.add(isUsable)
          assert.deepEqual(
            findings.map(({ message }) => /cannot create or fully use/.test(message)),
            isUsable ? [] : [true],
            `${grants.join('; ')}, ${exists ? 'with' : 'without'} the table`,
          )
        }
      }
      assert.equal(verdicts.size, 2)
    })
  })
