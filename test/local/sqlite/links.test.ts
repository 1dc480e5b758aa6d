/** Hard links and moves. SQLite keeps the log beside the path it opened, so a second path means a second log. */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { linkSync, readdirSync, renameSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { withSandbox } from '../../support/sqlite/actors.js'
import { assertAllUnsafe, withTwoDirectories } from '../../support/sqlite/files.js'
import { call, hold, longClaim } from '../../support/sqlite/holds.js'
import { openRaw } from '../../support/sqlite/raw.js'

test('while the file has a second hard link, all calls through either path are rejected', async () => {
  await withTwoDirectories(async ({ a, b, holder, held, open }) => {
    linkSync(a, b)
    for (const store of [open(b), open(a), holder]) await assertAllUnsafe(store, held, /2 hard links/)
    assert.deepEqual(readdirSync(join(b, '..')), ['l.db'], 'SQLite touched nothing')
    rmSync(b)
    assert.equal((await holder.renew(held, call())).kind, 'renewed')
    assert.equal((await open(a).acquire(longClaim(), call())).kind, 'held')
  })
})

test('removing the original of two hard links loses the lease', async () => {
  await withTwoDirectories(async ({ a, b, holder, held, open }) => {
    linkSync(a, b)
    rmSync(a)
    assert.deepEqual(await holder.renew(held, call()), { kind: 'lost', reason: 'missing' })
    const next = await hold(open(b))
    assert.ok(next.fence > held.fence)
  })
})

for (const replace of [false, true]) {
  test(`replacing a lease file with another by ${replace ? 'rename' : 'hard link'} loses the lease`, async () => {
    await withTwoDirectories(async ({ a, b, open }) => {
      const other = open(b)
      const held = await hold(other)
      if (replace) {
        renameSync(a, b)
      } else {
        rmSync(b)
        linkSync(a, b)
      }
      assert.deepEqual(await other.renew(held, call()), { kind: 'lost', reason: 'missing' })
    })
  })
}

const moves: [string, (a: string, b: string) => unknown][] = [
  ['to another directory', (a, b) => [renameSync(a, b), symlinkSync(b, a)]],
  ['within its directory', (a) => [renameSync(a, `${a}.moved`), symlinkSync('l.db.moved', a)]],
]
for (const [what, move] of moves) {
  for (const link of [false, true]) {
    test(`moving the file ${what} and leaving a symlink loses a lease${link ? ' held via a link' : ''}`, async () => {
      await withTwoDirectories(async ({ a, b, holder: first, open }) => {
        // Connections in one process share state for an inode, which the next test covers.
        await first.close()
        const path = link ? `${a}.link` : a
        if (link) symlinkSync(a, path)
        const holder = open(path)
        const held = await hold(holder, longClaim({ name: 'moved' }))
        move(a, b)
        assert.deepEqual(await holder.renew(held, call()), { kind: 'lost', reason: 'missing' })
        const newcomer = open(path)
        const taken = await newcomer.acquire(longClaim({ name: 'moved' }), call())
        assert.ok(taken.kind === 'held' || (taken.kind === 'granted' && taken.fence > held.fence))
        assert.equal((await holder.acquire(longClaim({ name: 'moved' }), call())).kind, 'held', 'all use one log')
      })
    })
  }
}

test('after a move, a second store in the same process fails until the first has closed the file', async () => {
  await withTwoDirectories(async ({ a, b, holder, held, open }) => {
    renameSync(a, b)
    symlinkSync(b, a)
    await assert.rejects(open(a).acquire(longClaim({ name: 'other' }), call()), { effect: 'none' })
    assert.deepEqual(await holder.renew(held, call()), { kind: 'lost', reason: 'missing' })
    await hold(open(a), longClaim({ name: 'other' }))
  })
})

test('moving the directory and leaving a symlink keeps the lease, because the log moves too', async () => {
  await withTwoDirectories(async ({ a, holder, held, open }) => {
    renameSync(join(a, '..'), join(a, '..', '..', 'c'))
    symlinkSync('c', join(a, '..'))
    assert.equal((await holder.renew(held, call())).kind, 'renewed')
    assert.equal((await open(a).acquire(longClaim(), call())).kind, 'held')
  })
})

test('a path that is not valid UTF-8 is rejected without creating another file', async () => {
  await withSandbox(async (directory) => {
    // A JavaScript string cannot spell the name, so reach the file through a link.
    const link = join(directory, 'link.db')
    execFileSync('sh', ['-c', 'touch "$(printf "\\377.db")" && ln -s "$(printf "\\377.db")" link.db'], {
      cwd: directory,
    })
    const database = openRaw(link)
    database.exec('CREATE TABLE app (id INTEGER)')
    const before = readdirSync(directory)
    assert.throws(() => sqliteStore(database as never), { name: 'TypeError', message: /valid UTF-8/ })
    database.close()
    assert.deepEqual(readdirSync(directory), before)
    const store = sqliteStore({ path: link })
    const names = readdirSync(directory, { encoding: 'buffer' }).map((name) => name.toString('latin1'))
    await assert.rejects(store.acquire(longClaim(), call()), { effect: 'none' })
    assert.deepEqual(
      readdirSync(directory, { encoding: 'buffer' }).map((name) => name.toString('latin1')),
      names,
    )
    await store.close()
  })
})

test('deleting the log loses the lease even if the file was switched to WAL while open', async () => {
  await withSandbox(async (directory) => {
    const database = openRaw(`${directory}/app.db`)
    database.exec('CREATE TABLE of_an_application (id INTEGER)')
    const store = sqliteStore({ path: `${directory}/app.db` })
    await hold(store, longClaim({ name: 'opens the file' }))
    database.exec('PRAGMA journal_mode = WAL')
    const held = await hold(store)
    assert.equal((await store.renew(held, call())).kind, 'renewed', 'switching keeps the lease')
    rmSync(`${directory}/app.db-wal`)
    rmSync(`${directory}/app.db-shm`)
    assert.deepEqual(await store.renew(held, call()), { kind: 'lost', reason: 'missing' })
    await store.close()
    database.close()
  })
})
