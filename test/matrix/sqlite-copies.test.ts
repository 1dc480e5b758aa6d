/** An application and the store open one file, each with its own copy of SQLite. */
import assert from 'node:assert/strict'
import { copyFileSync, realpathSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { describe } from 'node:test'
import { type CliFixture, isolatedTest, type Result } from '../support/cli/fixture.js'
import { consumerTool } from '../support/host/packaging.js'
import { IMITATIONS } from '../support/host/platform.js'
import { count, withRaw } from '../support/sqlite/raw.js'

const DRIVERS = {
  // The main entry point would choose the wrong addon in an imitation of macOS.
  'better-sqlite3': `require('better-sqlite3/linux-${process.arch}')`,
  '@photostructure/sqlite': `require('${consumerTool('@photostructure/sqlite')}').DatabaseSync`,
}

/** Gives the addon of better-sqlite3 a name that says nothing about SQLite, as a bundler does. */
function copyAddon(cli: CliFixture): void {
  const addon = createRequire(consumerTool('better-sqlite3/lib/index.js'))('./binding.js').getPrebuildPath()
  copyFileSync(addon, join(cli.directory, 'a1b2.node'))
}
const WITH_COPIED_ADDON = `function (path) {
  return new (require('better-sqlite3'))(path, { nativeBinding: 'a1b2.node' })
}`

const PRELUDE = `
  import fs from 'node:fs'
  import { createRequire } from 'node:module'
  import { setTimeout as sleep } from 'node:timers/promises'
  // The bundles take their functions from fs while they load, so these must be replaced first.
  const opened = []
  for (const name of ['openSync', 'readdirSync']) {
    const original = fs[name]
    fs[name] = (path, ...rest) => (opened.push(path), original(path, ...rest))
  }
  const timesOpened = (path) => opened.filter((each) => each === path).length
  const { connect } = await import('${new URL('../../bundle/lib/connect.js', import.meta.url)}')
  const { createLeases } = await import('${new URL('../../bundle/lib/index.js', import.meta.url)}')
  const { sqliteStore } = await import('${new URL('../../bundle/lib/sqlite.js', import.meta.url)}')
  const require = createRequire('${consumerTool('better-sqlite3')}')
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

function runWith(application: string, cli: CliFixture, body: string, env = {}): Promise<Result> {
  const source = `${PRELUDE}\nconst Database = ${application}\n${body}`
  return cli.spawn(process.execPath, ['--expose-gc', '--input-type=module', '-e', source], { env }).ended
}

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

for (const [driver, application] of Object.entries(DRIVERS)) {
  const run = (cli: CliFixture, body: string, env = {}) => runWith(application, cli, body, env)

  describe(`the store has a path, and the application uses ${driver}`, { concurrency: 2 }, () => {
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
          const began = performance.now(), before = timesOpened('/proc/self/fd')
          for (let n = 0; n < 10; n++) await leases.run('k', () => {})
          console.log(before > 0 && timesOpened('/proc/self/fd') - before <= 1 + (performance.now() - began) / 1000)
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
          for (const options of [{}, {}, { heartbeat: 'thread' }]) {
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
          const stores = await Promise.all([{}, {}, { heartbeat: 'thread' }].map((each) => start('leases.db', each)))
          await Promise.all(stores.map((each) => report(each.run('k', () => {}))))`,
        )
        assert.equal(stdout, 'done\n'.repeat(5), stderr)
      })
    }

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

describe('an addon under another name', { concurrency: 2 }, () => {
  for (const mode of ['WAL', 'DELETE']) {
    for (const [when, first] of Object.entries({ loaded: '', deleted: "fs.rmSync('a1b2.node')" }))
      isolatedTest(`is found once it is ${when}, and a path is refused (${mode})`, async (cli) => {
        copyAddon(cli)
        const { stdout, stderr } = await runWith(
          WITH_COPIED_ADDON,
          cli,
          `database = open('app.db', '${mode}'); leases = await start(); ${first}
          ${inTransaction("console.log(await leases.tryAcquire('k').catch(() => null))")}
          await lock()`,
        )
        assert.equal(stdout, 'null\nrefused\n', stderr)
        assertIntact(cli)
      })

    for (const [platform, env] of Object.entries({ Linux: {}, 'an imitation of macOS': IMITATIONS.macOS }))
      isolatedTest(`stops every write if it opens the file later (${mode}, ${platform})`, async (cli) => {
        copyAddon(cli)
        cli.sql(`PRAGMA journal_mode = ${mode}; CREATE TABLE orders (id)`, join(cli.directory, 'app.db'))
        const { stdout, stderr } = await runWith(
          WITH_COPIED_ADDON,
          cli,
          `leases = await start('app.db', { ttlMs: 60000 })
          const lease = await leases.acquire('held')
          database = open('app.db', '${mode}')
          ${inTransaction('await report(lease.renew())')}`,
          env,
        )
        assert.equal(stdout, 'refused\n', stderr)
        assertIntact(cli)
      })

    isolatedTest(`without SQLite causes no refusal, and is searched only for a shared file (${mode})`, async (cli) => {
      const name = `lightningcss-linux-${process.arch}-gnu/lightningcss.linux-${process.arch}-gnu.node`
      const library = realpathSync(consumerTool(name))
      const { stdout, stderr } = await runWith(
        "require('node:sqlite').DatabaseSync",
        cli,
        `require('${library}')
        leases = await start('leases.db'); await lock(); console.log(timesOpened('${library}'))
        database = open('app.db', '${mode}')
        leases = await start(); await lock(); await lock(); console.log(timesOpened('${library}'))`,
      )
      assert.equal(stdout, 'done\n0\ndone\ndone\n1\n', stderr)
    })
  }
})

describe('the store is given the database', { concurrency: 2 }, () => {
  const applications = {
    ...DRIVERS,
    'node:sqlite': "require('node:sqlite').DatabaseSync",
    'better-sqlite3 with nativeBinding': WITH_COPIED_ADDON,
    'the main entry point of better-sqlite3': "require('better-sqlite3')",
  }
  for (const [driver, application] of Object.entries(applications))
    for (const mode of ['WAL', 'DELETE'])
      isolatedTest(`${driver} shares the file safely, beside other drivers on other files (${mode})`, async (cli) => {
        copyAddon(cli)
        const { stdout, stderr } = await runWith(
          application,
          cli,
          `const others = [${Object.values(DRIVERS)}].map((Other, index) => new Other(index + '.db'))
          database = open('app.db', '${mode}')
          leases = createLeases(sqliteStore(database), { onWarning() {} }); await lock()
          const attempt = () => leases.tryAcquire('other', { ttlMs: 800 }).then(() => 'wrote', () => 'locked')
          ${inTransaction('console.log(await attempt())')}
          await lock(); await leases.close(); insert(1); process.kill(process.pid)`,
        )
        assert.equal(stdout, 'done\nlocked\ndone\n', stderr)
        assertIntact(cli)
        assert.equal(count(join(cli.directory, 'app.db'), 'orders'), 5001)
      })

  isolatedTest('a database that was opened by a file descriptor is refused, and no file is created', async (cli) => {
    const { stdout, stderr } = await runWith(
      DRIVERS['better-sqlite3'],
      cli,
      `database = new Database(fs.openSync('app.db', 'w+'), { journalFd: fs.openSync('app.db-journal', 'w+') })
      await report(Promise.try(() => createLeases(sqliteStore(database)).run('k', () => {})))
      console.log(fs.readdirSync('.').join())`,
    )
    assert.match(stdout, /^database has no path .* not by a file descriptor\napp.db,app.db-journal\n$/, stderr)
  })
})
