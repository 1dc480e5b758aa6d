import assert from 'node:assert/strict'
import {
  chmodSync,
  copyFileSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { test } from 'node:test'
import { runInNewContext } from 'node:vm'
import { isStaleFence } from '../../../src/fencing/index.js'
import { createLeases } from '../../../src/index.js'
import { isBusy } from '../../../src/stores/sqlite/errors.js'
import { isNetwork, mountOf } from '../../../src/stores/sqlite/file/mounts.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { withSandbox } from '../../support/sqlite/actors.js'
import { assertFileError } from '../../support/sqlite/files.js'
import { call, hold, longClaim } from '../../support/sqlite/holds.js'
import { openRaw, withRaw } from '../../support/sqlite/raw.js'
import { until } from '../../support/waiting/until.js'

const replacements: [string, (path: string) => unknown][] = [
  ['deleted', (path) => rmSync(path)],
  ['deleted with its sidecar files', (path) => ['', '-wal', '-shm'].map((end) => rmSync(path + end))],
  ['moved away', (path) => renameSync(path, `${path}.old`)],
  ['replaced by a copy of itself', (path) => [copyFileSync(path, `${path}.new`), renameSync(`${path}.new`, path)]],
  ['left without its -wal file', (path) => rmSync(`${path}-wal`)],
  ['left without its -shm file', (path) => rmSync(`${path}-shm`)],
]
for (const [what, replace] of replacements) {
  test(`if the file is ${what}, the holder is notified and fencing tokens still increase`, async () => {
    await withSandbox(async (directory, actor) => {
      const path = join(directory, 'leases.db')
      const [holder, waiter, other] = [sqliteStore({ path }), sqliteStore({ path }), await actor()]
      const held = await hold(holder)
      let hints = 0
      const watch = await holder.watch?.(held, () => hints++, call())
      assert.equal((await waiter.acquire(longClaim(), call())).kind, 'held')
      replace(path)
      await until('a hint arrives', async () => hints > 0)
      assert.equal(hints, 1, 'the holder is notified once')
      assert.deepEqual(await holder.renew(held, call()), { kind: 'lost', reason: 'missing' })
      const taken = await hold(waiter, longClaim({ name: 'next' }))
      assert.ok(taken.fence > held.fence)
      // All three stores now use the same file.
      assert.equal((await other.acquire(longClaim({ name: 'next' }))).kind, 'held')
      assert.equal((await holder.acquire(longClaim({ name: 'next' }), call())).kind, 'held')
      assert.equal((await holder.release(taken, call())).kind, 'released')
      watch?.close()
      await Promise.all([holder.close(), waiter.close()])
    })
  })
}

test('retargeting a symbolic link to another file loses the lease', async () => {
  await withSandbox(async (directory) => {
    const link = join(directory, 'link')
    for (const name of ['a', 'b']) writeFileSync(join(directory, name), '')
    symlinkSync(join(directory, 'a'), link)
    const store = sqliteStore({ path: link })
    const held = await hold(store)
    rmSync(link)
    symlinkSync(join(directory, 'b'), link)
    assert.deepEqual(await store.renew(held, call()), { kind: 'lost', reason: 'missing' })
    await store.close()
  })
})

test('new files have mode 0600, and the probe reports wider permissions', async () => {
  await withSandbox(async (directory) => {
    const path = join(directory, 'leases.db')
    const before = process.umask(0)
    const store = sqliteStore({ path })
    try {
      await hold(store)
    } finally {
      process.umask(before)
    }
    for (const name of readdirSync(directory)) assert.equal(statSync(join(directory, name)).mode & 0o777, 0o600, name)
    assert.deepEqual((await store.probe(call())).findings, [])
    await store.close()
    for (const [mode, level] of [
      [0o644, 'info'],
      [0o666, 'warning'],
    ] as const) {
      chmodSync(path, mode)
      const again = sqliteStore({ path })
      assert.deepEqual(
        (await again.probe(call())).findings.map((finding) => finding.level),
        [level],
      )
      await again.close()
    }
  })
})

test('an unusable file causes a one-line error, and the store recovers once it is fixed', async () => {
  await withSandbox(async (directory) => {
    const path = join(directory, 'sub directory', 'leases.db')
    const store = sqliteStore({ path })
    const acquire = () => store.acquire(longClaim({ ttlMs: 50 }), call())
    await assertFileError(acquire(), path.slice(0, -10), /create it: mkdir -p '/, 'none')
    mkdirSync(join(directory, 'sub directory'))
    mkdirSync(path)
    await assertFileError(acquire(), path, /is a directory/, 'none')
    rmSync(path, { recursive: true })
    writeFileSync(path, 'This is a text of some length, and no database at all. '.repeat(100))
    await assertFileError(acquire(), path, /is not a SQLite database/, 'unsafe')
    assert.match(readFileSync(path, 'utf8'), /^This is a text/)
    rmSync(path)
    withRaw(path, (raw) =>
      raw.exec('CREATE TABLE holdfast_meta (id INTEGER, schema INTEGER); INSERT INTO holdfast_meta VALUES (1, 99)'),
    )
    await assertFileError(acquire(), path, /schema 99.*upgrade/, 'unsafe')
    rmSync(path)
    withRaw(path, (raw) =>
      raw.exec('CREATE TABLE holdfast_leases (mine INTEGER); INSERT INTO holdfast_leases VALUES (7)'),
    )
    await assertFileError(acquire(), path, /unexpected layout/, 'unsafe')
    assert.deepEqual(
      withRaw(path, (raw) => raw.prepare('SELECT mine FROM holdfast_leases').get()),
      { mine: 7 },
    )
    rmSync(path)
    assert.equal((await acquire()).kind, 'granted')
    await store.close()
    const inFile = sqliteStore({ path: join(path, 'leases.db') })
    await assertFileError(inFile.acquire(longClaim(), call()), path, /is not a directory/, 'none')
    await inFile.close()
  })
})

test('writes stop when a newer release upgrades the open file', async () => {
  await withSandbox(async (directory) => {
    const path = join(directory, 'leases.db')
    const store = sqliteStore({ path })
    const held = await hold(store)
    withRaw(path, (raw) => raw.exec('UPDATE holdfast_meta SET schema = 2'))
    await assertFileError(store.renew(held, call()), path, /schema 2/, 'unsafe')
    await assertFileError(store.acquire(longClaim({ name: 'other' }), call()), path, /schema 2/, 'unsafe')
    await store.close()
  })
})

test("an empty file is initialised, and an application's tables and journal mode are preserved", async () => {
  await withSandbox(async (directory) => {
    const path = join(directory, 'app.db')
    writeFileSync(path, '')
    const first = sqliteStore({ path })
    await hold(first)
    await first.close()
    rmSync(path)
    withRaw(path, (raw) => raw.exec('CREATE TABLE app (id INTEGER); INSERT INTO app VALUES (1)'))
    withRaw(path, (raw) => raw.exec('CREATE TABLE constructor (id INTEGER)'))
    const store = sqliteStore({ path })
    const held = await hold(store)
    assert.match((await store.probe(call())).findings.at(-1)?.message ?? '', /journal mode delete/)
    assert.equal((await store.renew(held, call())).kind, 'renewed')
    await store.close()
    assert.deepEqual(
      withRaw(path, (raw) => [raw.prepare('SELECT id FROM app').get(), raw.prepare('PRAGMA journal_mode').get()]),
      [{ id: 1 }, { journal_mode: 'delete' }],
    )
  })
})

test('a truncated or corrupt file is rejected until it is restored', async () => {
  await withSandbox(async (directory) => {
    const path = join(directory, 'leases.db')
    const store = sqliteStore({ path })
    for (let i = 0; i < 300; i++) await hold(store, longClaim({ name: `a name of some length ${i}` }))
    await store.close()
    const whole = readFileSync(path)
    for (const damage of [
      () => truncateSync(path, 5_000),
      () => writeFileSync(path, Buffer.concat([whole.subarray(0, 4_096), Buffer.alloc(whole.length - 4_096, 0x5a)])),
    ]) {
      damage()
      const damaged = sqliteStore({ path })
      await assertFileError(
        damaged.acquire(longClaim({ name: 'a name of some length 7' }), call()),
        path,
        /is corrupt/,
        'unsafe',
      )
      writeFileSync(path, whole)
      assert.equal((await damaged.acquire(longClaim({ name: 'a name of some length 7' }), call())).kind, 'held')
      await damaged.close()
    }
  })
})

test('truncating the file never causes two holders or a lower fencing token', async () => {
  for (const checkpoint of [true, false]) {
    await withSandbox(async (directory, actor) => {
      const path = join(directory, 'leases.db')
      const holder = await actor()
      const held = longClaim()
      const grant = await holder.acquire(held)
      assert.ok(grant.kind === 'granted')
      if (checkpoint) withRaw(path, (raw) => raw.exec('PRAGMA wal_checkpoint(TRUNCATE)'))
      truncateSync(path, 0)
      for (let i = 0; i < 3; i++) {
        const contender = await actor()
        const taken = await contender.acquire(longClaim()).catch((error: Error) => error)
        const renewal = await holder.renew({ ...held, fence: grant.fence }).catch((error: Error) => error)
        if (!('kind' in taken) || taken.kind !== 'granted') continue
        assert.ok(taken.fence > grant.fence)
        assert.ok(!('kind' in renewal) || renewal.kind === 'lost', 'the key has two holders')
      }
    })
  }
})

const MOUNTS = `
22 27 0:21 / /proc rw,relatime - proc proc rw
27 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw
40 27 0:40 / /home rw - nfs4 server:/home rw
41 40 0:41 / /home/local rw - xfs /dev/sdb rw
42 27 0:42 / /mnt/with\\040space rw - cifs //server/share rw
43 27 0:43 / /over rw - ext4 /dev/sdc rw
44 43 0:44 / /over rw - fuse.sshfs host: rw
`

test('mountOf selects the longest matching mount point, and the last of equal ones', () => {
  const types = {
    '/a.db': 'ext4',
    '/home/me/a.db': 'nfs4',
    '/home/local/a.db': 'xfs',
    '/homestead/a.db': 'ext4',
    '/mnt/with space/a.db': 'cifs',
    '/over/a.db': 'fuse.sshfs',
  }
  for (const [path, type] of Object.entries(types)) assert.equal(mountOf(path, MOUNTS)?.type, type, path)
  assert.equal(mountOf('/a', ''), null)
  const networks = [
    'nfs',
    'nfs4',
    'cifs',
    'smb3',
    '9p',
    'virtiofs',
    'ceph',
    'glusterfs',
    'lustre',
    'afs',
    'fuse.sshfs',
    'fuse.glusterfs',
    'fuse.rclone',
  ]
  for (const type of networks) assert.ok(isNetwork(type), type)
  for (const type of ['ext4', 'xfs', 'btrfs', 'tmpfs', 'overlay', 'zfs', 'fuse.gocryptfs', 'fuseblk', 'f2fs', 'apfs'])
    assert.ok(!isNetwork(type), type)
})

test("given a database object, the store opens its own connection and leaves the caller's alone", async () => {
  await withSandbox(async (directory) => {
    const path = join(directory, 'app.db')
    const database = openRaw(path)
    database.exec('CREATE TABLE app (id INTEGER)')
    const store = sqliteStore(database as never)
    assert.equal(store.location, path)
    // The caller's open transaction blocks the store, and can still commit.
    database.exec('BEGIN; INSERT INTO app VALUES (1)')
    assert.equal((await store.acquire(longClaim({ ttlMs: 100 }), call())).kind, 'not-ready')
    database.exec('COMMIT')
    const held = await hold(store)
    assert.equal((await store.renew(held, call())).kind, 'renewed')
    await store.close()
    assert.deepEqual(structuredClone(database.prepare('SELECT id FROM app').all()), [{ id: 1 }])
    assert.deepEqual(structuredClone(database.prepare('PRAGMA journal_mode').get()), { journal_mode: 'delete' })
    database.close()
    const inMemory = openRaw(':memory:')
    assert.throws(() => sqliteStore(inMemory as never), { name: 'TypeError', message: /memoryStore/ })
    inMemory.close()
    assert.throws(() => sqliteStore(inMemory as never), /not open/)
  })
})

test('invalid options are rejected immediately', () => {
  const wrong: [unknown, RegExp][] = [
    [undefined, /must be \{ path \}/],
    [null, /must be \{ path \}/],
    ['leases.db', /must be \{ path \}/],
    [{}, /path must be/],
    [{ path: '' }, /path must be/],
    [{ path: 7 }, /path must be/],
    [{ path: 'a\0b' }, /path must be/],
    [{ path: ':memory:' }, /memoryStore/],
    [{ path: 'file:a.db' }, /path must be/],
    [{ path: '\ud800' }, /path must be/],
    [{ path: 'a\udc00/b.db' }, /path must be/],
    [{ path: 'a.db', ttlMs: 1 }, /unknown option "ttlMs"/],
  ]
  for (const [options, message] of wrong)
    assert.throws(() => sqliteStore(options as never), { name: 'TypeError', message })
})

for (const option of ['returnArrays', 'readBigInts'])
  test(`a database that was opened with ${option} works, and keeps that option`, async () => {
    await withSandbox(async (directory) => {
      using database = new DatabaseSync(join(directory, 'app.db'), { [option]: true })
      const before = database.prepare('SELECT 1').get()
      await using leases = createLeases(sqliteStore(database))
      await leases.run('k', async () => assert.equal(await leases.tryAcquire('k'), null))
      assert.deepEqual(database.prepare('SELECT 1').get(), before)
    })
  })

test('all keys share one fence counter, which keeps floors and reports overflow', async () => {
  await withSandbox(async (directory) => {
    const path = join(directory, 'leases.db')
    const store = sqliteStore({ path })
    const first = await hold(store, longClaim({ name: 'a' }))
    const floor = first.fence + 10n ** 15n
    assert.equal((await hold(store, longClaim({ name: 'b', fenceFloor: floor }))).fence, floor)
    assert.equal((await hold(store, longClaim({ name: 'c' }))).fence, floor + 1n)
    const raised = floor + 500n
    assert.deepEqual(await store.renew({ ...first, fenceFloor: raised }, call()), {
      kind: 'renewed',
      fence: first.fence,
      ttlMs: 60_000,
    })
    await store.close()
    const again = sqliteStore({ path })
    assert.equal((await hold(again, longClaim({ name: 'd' }))).fence, raised + 1n)
    const most = 2n ** 63n - 1n
    assert.equal((await hold(again, longClaim({ name: 'e', fenceFloor: most }))).fence, most)
    for (const fenceFloor of [0n, most + 1n]) {
      await assert.rejects(again.acquire(longClaim({ name: 'f', fenceFloor }), call()), {
        effect: 'none',
        message: /exceeds SQLite's maximum/,
      })
    }
    assert.equal((await again.renew({ ...first, fenceFloor: most }, call())).kind, 'renewed')
    await again.close()
  })
})

test('unusual keys stay distinct and are returned unchanged', async () => {
  await withSandbox(async (directory) => {
    const store = sqliteStore({ path: join(directory, 'leases.db') })
    const names = [
      'a',
      'a\0',
      'a\0b',
      '\0',
      'A',
      'a ',
      "'; DROP TABLE holdfast_leases; --",
      '%',
      '_',
      '{}',
      ':',
      '/',
      '..',
      '😀',
      '\ufeff',
      'é',
      'e\u0301',
      '漢'.repeat(341),
      'x'.repeat(1_024),
    ]
    for (const name of names) await hold(store, longClaim({ name, label: name }))
    for (const name of names) {
      assert.equal((await store.acquire(longClaim({ name }), call())).kind, 'held')
      const holding = await store.inspect({ namespace: 'test', name }, call())
      assert.deepEqual([holding?.key, holding?.label], [name, name])
    }
    const listed: string[] = []
    for await (const holding of store.list?.('test', '', call()) ?? []) listed.push(holding.key)
    assert.deepEqual(
      listed,
      [...names].sort((a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b))),
    )
    const some: string[] = []
    for await (const holding of store.list?.('test', 'a\0', call()) ?? []) some.push(holding.key)
    assert.deepEqual(some, ['a\0', 'a\0b'])
    await store.close()
  })
})

test('list spans several pages, and a closed store rejects calls', async () => {
  await withSandbox(async (directory) => {
    const store = sqliteStore({ path: join(directory, 'leases.db') })
    for (let i = 0; i < 250; i++) await hold(store, longClaim({ name: `n${String(i).padStart(3, '0')}` }))
    const listed: string[] = []
    for await (const holding of store.list?.('test', 'n', call()) ?? []) listed.push(holding.key)
    assert.deepEqual([listed.length, listed[0], listed[100], listed[249]], [250, 'n000', 'n100', 'n249'])
    await store.close()
    await store.close()
    await assert.rejects(store.acquire(longClaim(), call()), { effect: 'none', message: /is closed/ })
  })
})

test('driver errors from another realm are recognized', () => {
  assert.ok(isBusy(runInNewContext('Object.assign(new Error(), { code: "SQLITE_BUSY" })')))
  assert.ok(isStaleFence(runInNewContext('new Error("holdfast: stale fence")')))
})

test('a newer schema ends an unlimited wait', { timeout: 20_000 }, async (t) => {
  await withSandbox(async (directory) => {
    const path = join(directory, 'leases.db')
    const leases = createLeases(sqliteStore({ path }))
    t.after(() => leases.close())
    await leases.run('k', () => {})
    withRaw(path, (raw) => raw.exec('UPDATE holdfast_meta SET schema = 2'))
    await assertFileError(leases.acquire('k'), path, /schema 2/, 'unsafe')
  })
})
