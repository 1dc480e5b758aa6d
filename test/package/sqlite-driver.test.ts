/** The SQLite driver that is installed with holdfast. This process loads no other copy of SQLite. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { systemEnvironment } from '../../src/runtime/environment.js'
import { createDriver } from '../../src/stores/sqlite/driver.js'
import { isBusy, sqliteCode } from '../../src/stores/sqlite/errors.js'
import { loadPrebuiltDriver } from '../../src/stores/sqlite/prebuilt-driver.js'
import { inspectContents } from '../../src/stores/sqlite/schema.js'
import { SqliteSession } from '../../src/stores/sqlite/session.js'
import { sqliteStore } from '../../src/stores/sqlite.js'
import { conformance } from '../../src/verification/conformance/index.js'
import { linkPackage, ROOT, writeFiles } from '../support/host/packaging.js'
import { toolchainBin } from '../support/host/toolchains.js'

const directory = mkdtempSync(join(tmpdir(), 'holdfast-driver-'))
const Connection = loadPrebuiltDriver() ?? assert.fail('the optional dependency is not installed')
const open = (name: string) => new Connection(join(directory, name), { timeout: 0, fileMustExist: false })
const database = open('conformance.db')
database.exec('PRAGMA journal_mode = WAL')
after(() => {
  database.close()
  rmSync(directory, { recursive: true, force: true })
})

await conformance({
  name: '@photostructure/sqlite',
  test,
  open: async () => sqliteStore(database),
  truth: async ({ namespace, name }) => {
    const row = database
      .prepare(
        'SELECT owner, CAST(fence AS TEXT) AS fence, expires FROM holdfast_leases WHERE namespace = ? AND name = ?',
      )
      .get(namespace, name)
    return row?.expires > Number(process.hrtime.bigint()) / 1e6 ? { owner: row.owner, fence: BigInt(row.fence) } : null
  },
  wait: sleep,
})

test('close() closes the file at once, even with a live statement and an open transaction', () => {
  const connection = open('closed.db')
  for (const sql of ['PRAGMA journal_mode = WAL', 'CREATE TABLE t (a)', 'BEGIN IMMEDIATE']) connection.exec(sql)
  const statement = connection.prepare('SELECT count(*) FROM t')
  statement.get()
  assert.ok(existsSync(join(directory, 'closed.db-shm')))
  connection.close()
  assert.ok(!existsSync(join(directory, 'closed.db-shm')))
  assert.throws(() => statement.get())
})

test('a locked file is reported as busy when opening it and by every way of running a statement', () => {
  const [holder, other] = [open('locked.db'), open('locked.db')]
  holder.exec('CREATE TABLE t (a)')
  const statement = other.prepare('SELECT * FROM t')
  holder.exec('BEGIN EXCLUSIVE')
  assert.throws(() => open('locked.db'), isBusy)
  assert.throws(() => other.exec('BEGIN IMMEDIATE'), isBusy)
  assert.throws(() => other.prepare('BEGIN IMMEDIATE').run(), isBusy)
  for (const method of ['get', 'all', 'run'] as const) assert.throws(() => statement[method](), isBusy, method)
  holder.close()
  other.close()
})

test("the store's pragmas and tables reach the attached file, not the in-memory database", async (t) => {
  const connections: InstanceType<typeof Connection>[] = []
  class RecordedConnection extends Connection {
    constructor(...args: ConstructorParameters<typeof Connection>) {
      super(...args)
      connections.push(this)
    }
  }
  const path = join(directory, 'pragmas.db')
  const driver = createDriver(RecordedConnection)
  const options = {
    path,
    driver,
    environment: systemEnvironment(),
    observer: { id: 'o', names: { host: 'h', wall: 'w' } },
    keepJournalMode: false,
    create: true,
  }
  const session = SqliteSession.open(options) ?? assert.fail()
  const other = open('pragmas.db')
  t.after(() => [session.close(), other.close()])
  // The leading space stops the adapter from rewriting the statement.
  const pragma = (name: string) => Object.values(connections[0].prepare(` PRAGMA ${name}`).get())[0]

  assert.deepEqual(
    ['journal_mode', 'locking_mode', 'synchronous'].map((name) => pragma(`leases.${name}`)),
    ['wal', 'normal', 2],
  )
  assert.equal(session.journalMode, 'wal')
  assert.equal(pragma('busy_timeout'), 0)
  assert.equal(pragma('main.schema_version'), 0, 'a table was created in memory')
  assert.equal(inspectContents(other, path), 'ready')

  for (const [durability, level] of [
    ['normal', 1],
    ['full', 2],
  ] as const) {
    session.begin(durability)
    assert.equal(pragma('leases.synchronous'), level)
    assert.throws(() => other.exec('BEGIN IMMEDIATE'), isBusy)
    session.commit()
  }

  // A read must not leave a snapshot open, which would hide later commits.
  session.rows.meta()
  const version = session.dataVersion()
  other.exec('UPDATE holdfast_meta SET fence = 7')
  assert.notEqual(session.dataVersion(), version)
  assert.equal(session.rows.meta().fence, 7n)
})

test('a connection can commit and close after a statement found the file locked', () => {
  const [holder, other] = [open('retry.db'), open('retry.db')]
  for (const sql of ['PRAGMA journal_mode = WAL', 'CREATE TABLE t (a)']) holder.exec(sql)
  const [begin, commit] = [other.prepare('BEGIN IMMEDIATE'), other.prepare('COMMIT')]
  holder.exec('BEGIN IMMEDIATE')
  assert.throws(() => begin.run(), isBusy)
  holder.exec('COMMIT')
  other.exec('PRAGMA synchronous = normal')
  begin.run()
  commit.run()
  holder.exec('BEGIN IMMEDIATE')
  assert.throws(() => begin.run(), isBusy)
  const count = other.prepare('SELECT count(*) AS n FROM t')
  assert.equal(count.get().n, 0)
  holder.exec('INSERT INTO t VALUES (1)')
  holder.exec('COMMIT')
  assert.equal(count.get().n, 1, 'the failed statement kept an old snapshot open')
  other.close()
  holder.close()
  assert.ok(!existsSync(join(directory, 'retry.db-shm')))
})

test('attaching a file that is not a database gives the usual result code', () => {
  writeFiles(directory, { 'text.db': 'not a database '.repeat(500) })
  assert.throws(
    () => open('text.db'),
    (error) => sqliteCode(error) === 'NOTADB',
  )
})

const ROUNDS = 30
const WORKER = `
  const { appendFileSync } = require('node:fs')
  const store = require('./cjs/sqlite.js').sqliteStore({ path: 'shared.db' })
  const leases = require('./cjs/index.js').createLeases(store, { ttlMs: 60000 })
  const addons = () => Object.keys(require.cache).filter((file) => file.endsWith('.node'))
  leases.run('k\\0ey', async () => {}).then(() => process.send(addons()))
  process.once('message', async () => {
    for (let round = 0; round < ${ROUNDS}; round++) {
      await leases.run('k\\0ey', async ({ fence }) => {
        appendFileSync('log', fence + '\\n')
        await new Promise((resolve) => setTimeout(resolve, 2))
        appendFileSync('log', fence + '\\n')
      })
    }
    await leases.acquire('k\\0ey')
    process.kill(process.pid, 'SIGKILL')
  })`

test('each installation picks its driver, and the three drivers share a file and survive killed holders', async (t) => {
  const flags = process.getBuiltinModule('node:sqlite') ? ['--no-experimental-sqlite'] : []
  const both = ['@photostructure/sqlite', 'better-sqlite3']
  const workers = await Promise.all(
    [
      { node: process.execPath, flags, packages: ['@photostructure/sqlite'], addon: /^[^,]*photostructure[^,]*$/ },
      { node: process.execPath, flags, packages: both, addon: /^[^,]*better_sqlite3\.node$/ },
      { node: join(toolchainBin('node24'), 'node'), flags: [], packages: both, addon: /^$/ },
    ].map(async ({ node, flags, packages, addon }, index) => {
      const home = writeFiles(join(directory, `worker-${index}`), { 'main.cjs': WORKER })
      cpSync(join(ROOT, 'dist/bundle/cjs'), join(home, 'cjs'), { recursive: true })
      for (const name of packages) linkPackage(home, name)
      const child = spawn(node, [...flags, join(home, 'main.cjs')], { cwd: directory, stdio: ['ignore', 2, 2, 'ipc'] })
      t.after(() => child.kill('SIGKILL'))
      const exited = once(child, 'exit')
      assert.match(String(await Promise.race([once(child, 'message').then(([addons]) => addons), exited])), addon)
      return { child, exited }
    }),
  )
  for (const { child } of workers) child.send('start')
  for (const { exited } of workers) assert.deepEqual(await exited, [null, 'SIGKILL'])

  const log = readFileSync(join(directory, 'log'), 'utf8').trim().split('\n').map(BigInt)
  const fences = [...new Set(log)].sort((a, b) => Number(a - b))
  assert.equal(fences.length, workers.length * ROUNDS)
  assert.deepEqual(
    log,
    fences.flatMap((fence) => [fence, fence]),
  )
  const shared = open('shared.db')
  assert.equal(shared.prepare('PRAGMA integrity_check').get().integrity_check, 'ok')
  shared.close()
})
