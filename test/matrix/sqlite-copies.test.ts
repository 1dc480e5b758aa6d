/** An application and the store open one file, each with its own copy of SQLite. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { describe } from 'node:test'
import { type CliFixture, isolatedTest, type Result } from '../support/cli/fixture.js'
import { IMITATIONS } from '../support/host/platform.js'
import { toolchainBin } from '../support/host/toolchains.js'
import { count, withRaw } from '../support/sqlite/raw.js'

const PREBUILT = "require('@photostructure/sqlite').DatabaseSync"
/** Makes the store fall back to its last driver. */
const ONLY_PREBUILT = `
  process.getBuiltinModule = ((get) => (id) => id === 'node:sqlite' ? undefined : get(id))(process.getBuiltinModule)
  require.cache[require.resolve('better-sqlite3')].exports = undefined`

/** By the store's driver. The installed better-sqlite3 is compiled for the Node.js that runs the tests. */
const SETUPS = {
  'node:sqlite': { node: join(toolchainBin('node24'), 'node'), application: PREBUILT },
  'its default driver': { node: process.execPath, application: PREBUILT },
  '@photostructure/sqlite': { node: process.execPath, application: `require('better-sqlite3'); ${ONLY_PREBUILT}` },
}

const PRELUDE = `
  import fs from 'node:fs'
  import { createRequire } from 'node:module'
  import { setTimeout as sleep } from 'node:timers/promises'
  import { connect } from '${new URL('../../bundle/lib/connect.js', import.meta.url)}'
  const require = createRequire('${import.meta.url}')
  const open = (path = 'app.db', mode = 'WAL') => {
    const database = new Database(path)
    database.exec('PRAGMA journal_mode = ' + mode)
    database.exec('PRAGMA synchronous = OFF; CREATE TABLE IF NOT EXISTS orders (id)')
    return database
  }
  const insert = (rows) => {
    for (let row = 0; row < rows; row++) database.exec('INSERT INTO orders VALUES (1)')
  }
  const start = (path = 'app.db', options = {}) => connect('sqlite:' + path, { onWarning() {}, ...options })
  const report = (call) => call.then(
    () => console.log('done'),
    (error) => console.log(/another SQLite driver/.test(error.message) ? 'refused' : error.message),
  )
  const lock = () => report(leases.run('k', () => {}))
  let database, leases`

/** What happens between the application's first 10 rows and its other 90. */
const USES = {
  'check()': 'await report(leases.check())',
  'run() and close()': 'await lock(); await leases.close()',
  'a database that was reopened': 'await lock(); database.close(); database = open(); await lock()',
  'a store that was garbage collected': `
    await lock()
    leases = undefined
    const mappings = () => fs.readFileSync('/proc/self/maps', 'utf8').split('app.db-shm').length - 1
    for (let tries = 0; mappings() > 1; tries++) {
      if (tries > 200) throw new Error('the connection was never closed')
      await sleep(50)
      gc()
    }`,
}

for (const [driver, { node, application }] of Object.entries(SETUPS)) {
  const run = (cli: CliFixture, body: string, env = {}): Promise<Result> => {
    const source = `${PRELUDE}\nconst Database = ${application}\n${body}`
    return cli.spawn(node, ['--expose-gc', '--input-type=module', '-e', source], { env }).ended
  }

  const third = driver === '@photostructure/sqlite' ? '{}' : "{ heartbeat: 'thread' }"

  describe(`the store uses ${driver}`, { concurrency: 2 }, () => {
    for (const [what, use] of Object.entries(USES)) {
      isolatedTest(`the store is refused, and the application's rows survive ${what}`, async (cli) => {
        const { signal, stdout, stderr } = await run(
          cli,
          `database = open(); insert(10); leases = await start(); ${use}; insert(90); process.kill(process.pid)`,
        )
        assert.equal(signal, 'SIGTERM', stderr)
        const path = join(cli.directory, 'app.db')
        assert.equal(count(path, 'orders'), 100)
        assert.deepEqual(
          withRaw(path, (raw) => raw.prepare('PRAGMA integrity_check').all()),
          [{ integrity_check: 'ok' }],
        )
        assert.match(stdout, /^(refused\n)+$/)
        assert.equal(count(path, 'sqlite_schema', 'holdfast_leases'), 0)
      })
    }

    for (const mode of ['WAL', 'DELETE']) {
      /** The update exceeds the cache, so it changes the file or its log before the commit. */
      const inTransaction = (steps: string) => `
        database.exec('PRAGMA cache_size = 10; BEGIN'); insert(5000); database.exec('COMMIT')
        database.exec('BEGIN; UPDATE orders SET id = zeroblob(200)')
        ${steps}
        database.exec('COMMIT')`
      const assertIntact = (cli: CliFixture) => {
        const path = join(cli.directory, 'app.db')
        assert.equal(count(path, 'orders WHERE length(id) = 200'), 5000)
        assert.deepEqual(
          withRaw(path, (raw) => raw.prepare('PRAGMA integrity_check').all()),
          [{ integrity_check: 'ok' }],
        )
      }

      isolatedTest(`a first call during the application's transaction does no harm (${mode})`, async (cli) => {
        const { stdout, stderr } = await run(
          cli,
          `database = open('app.db', '${mode}'); leases = await start()
          ${inTransaction("console.log(await leases.tryAcquire('k').catch(() => null))")}
          await lock()`,
        )
        assert.equal(stdout, 'null\nrefused\n', stderr)
        assertIntact(cli)
      })

      for (const [platform, env] of Object.entries({ Linux: {}, 'an imitation of macOS': IMITATIONS.macOS }))
        isolatedTest(`a driver that opens the file later stops every write (${mode}, ${platform})`, async (cli) => {
          cli.sql(`PRAGMA journal_mode = ${mode}`, join(cli.directory, 'app.db'))
          cli.sql('CREATE TABLE orders (id)', join(cli.directory, 'app.db'))
          const { stdout, stderr } = await run(
            cli,
            `leases = await start('app.db', { ttlMs: 60000 })
            const lease = await leases.acquire('held')
            database = open('app.db', '${mode}')
            ${inTransaction('await report(lease.renew()); await lock(); await lease.release().catch(() => {})')}`,
            env,
          )
          assert.equal(stdout, 'refused\nrefused\n', stderr)
          assertIntact(cli)
          assert.equal(count(join(cli.directory, 'app.db'), 'holdfast_leases', 'held'), 1)
        })

      isolatedTest(
        `many descriptors are not examined for each write, yet a later driver is found (${mode})`,
        async (cli) => {
          const { stdout, stderr } = await run(
            cli,
            `open('app.db', '${mode}').close()
          for (let n = 0; n < 600; n++) fs.openSync('/dev/null')
          leases = await start(); await lock()
          const { readdirSync } = fs, began = performance.now()
          let searches = 0
          fs.readdirSync = (path, ...rest) => ((searches += path === '/proc/self/fd'), readdirSync(path, ...rest))
          require('node:module').syncBuiltinESMExports()
          for (let n = 0; n < 10; n++) await leases.run('k', () => {})
          console.log(searches <= 1 + (performance.now() - began) / 1000)
          database = open('app.db', '${mode}')
          ${inTransaction('await lock()')}`,
          )
          assert.equal(stdout, 'done\ntrue\nrefused\n', stderr)
          assertIntact(cli)
        },
      )

      isolatedTest(`several stores share an existing file beside a driver of other files (${mode})`, async (cli) => {
        const { stdout, stderr } = await run(
          cli,
          `open('app.db', '${mode}').close()
          const stores = []
          for (const options of [{}, {}, ${third}]) {
            leases = await start('app.db', options); await lock(); stores.push(leases)
          }
          for (leases of stores) await lock()
          for (const each of stores.slice(1)) await each.close()
          leases = stores[0]; database = open('app.db', '${mode}'); await lock()`,
        )
        assert.equal(stdout, `${'done\n'.repeat(6)}refused\n`, stderr)
      })

      isolatedTest(`a driver that has only other files open causes no refusal (${mode})`, async (cli) => {
        const { stdout, stderr } = await run(
          cli,
          `open('app.db', '${mode}').close()
          database = open('other.db'); insert(1)
          leases = await start(); await lock(); await report(leases.check())
          const stores = await Promise.all([{}, {}, ${third}].map((each) => start('leases.db', each)))
          await Promise.all(stores.map((each) => report(each.run('k', () => {}))))`,
        )
        assert.equal(stdout, 'done\n'.repeat(5), stderr)
      })
    }

    // The thread does not share the setup that hides the other drivers.
    if (driver !== '@photostructure/sqlite')
      isolatedTest("the heartbeat thread finds the application's driver", async (cli) => {
        const body = "database = open(); leases = await start('app.db', { heartbeat: 'thread' }); await lock()"
        const { stdout, stderr } = await run(cli, body)
        assert.equal(stdout, 'refused\n', stderr)
      })

    const CREATE = "database.exec('CREATE TABLE orders (id)')"
    const READ = "leases = await start(); await report(leases.inspect('k'))"
    for (const [when, steps] of Object.entries({ before: [CREATE, READ], after: [READ, CREATE] }))
      isolatedTest(
        `close() leaves an open transaction alone, on a table made ${when} the store's read`,
        async (cli) => {
          const { code, stderr } = await run(
            cli,
            `leases = await start(); await lock(); await leases.close()
          database = new Database('app.db')
          database.exec('PRAGMA journal_mode = DELETE; PRAGMA cache_size = 10')
          ${steps.join('; ')}
          database.exec('BEGIN'); insert(5000); database.exec('COMMIT')
          // This exceeds the cache, so it changes the file before the commit.
          database.exec('BEGIN; UPDATE orders SET id = zeroblob(200)')
          await leases.close()
          database.exec('COMMIT')`,
          )
          assert.equal(code, 0, stderr)
          assert.equal(count(join(cli.directory, 'app.db'), 'orders WHERE length(id) = 200'), 5000)
        },
      )

    isolatedTest('100 shared databases leak no descriptor, and copies made after closing are complete', async (cli) => {
      const { code, stdout, stderr } = await run(
        cli,
        `let before
        for (let index = 0; index <= 100; index++) {
          database = open(index + '.db'); insert(1)
          leases = await start(index + '.db'); await lock(); insert(1)
          if (index % 2) { await leases.close(); insert(1); database.close() }
          else { insert(1); database.close(); await leases.close() }
          fs.copyFileSync(index + '.db', index + '.copy')
          before ??= fs.readdirSync('/proc/self/fd').length
        }
        console.log('leaked', fs.readdirSync('/proc/self/fd').length - before)`,
      )
      assert.equal(code, 0, stderr)
      assert.match(stdout, /^leaked 0$/m)
      for (let index = 0; index <= 100; index++) assert.equal(count(join(cli.directory, `${index}.copy`), 'orders'), 3)
    })
  })
}
