import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { chmodSync, existsSync, mkdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { stage } from '../../support/sqlite/actors.js'
import { refuses, refusesAll, twoFolders } from '../../support/sqlite/files.js'
import { call, hold, lasting } from '../../support/sqlite/holds.js'
import { openToAll, privileged, withSshfs } from '../../support/sqlite/hosts.js'
import { withRaw } from '../../support/sqlite/raw.js'

test('a full disk: no verdict, nothing lost, and it works again once there is room', privileged, async () => {
  await stage(async (folder) => {
    const disk = join(folder, 'disk')
    mkdirSync(disk)
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=512k', 'tmpfs', disk])
    try {
      const path = join(disk, 'leases.db')
      const store = sqliteStore({ path })
      const held = await hold(store)
      await hold(store, lasting({ name: 'second' }))
      const filler = join(disk, 'filler')
      spawnSync('dd', ['if=/dev/zero', `of=${filler}`, 'bs=4k', 'count=1000'])
      const answers: string[] = []
      // The log has some room of its own, so a few calls may yet succeed.
      for (let i = 0; i < 200 && !answers.includes('StoreError'); i++) {
        const answer = await store.acquire(lasting({ name: `more ${i}` }), call()).then(
          ({ kind }) => kind,
          (error: Error) => error.name,
        )
        answers.push(answer)
      }
      await refuses(store.acquire(lasting({ name: 'one more' }), call()), path, /no space left/, 'none')
      assert.equal((await store.acquire(lasting({ name: 'second' }), call())).kind, 'held', 'reading goes on')
      const renewal = await store.renew(held, call()).then(
        ({ kind }) => kind,
        (error: Error) => error.name,
      )
      assert.ok(['renewed', 'StoreError'].includes(renewal), renewal)
      rmSync(filler)
      assert.equal((await store.renew(held, call())).kind, 'renewed')
      assert.equal((await store.release(held, call())).kind, 'released')
      assert.deepEqual(
        withRaw(path, (raw) => raw.prepare('PRAGMA integrity_check').get()),
        { integrity_check: 'ok' },
      )
      await store.close()
      spawnSync('dd', ['if=/dev/zero', `of=${filler}`, 'bs=4k', 'count=1000'])
      const fresh = sqliteStore({ path: join(disk, 'fresh.db') })
      await refuses(fresh.acquire(lasting(), call()), disk, /no space left/, 'none')
      rmSync(filler)
      assert.equal((await fresh.acquire(lasting(), call())).kind, 'granted')
      await fresh.close()
    } finally {
      execFileSync('umount', [disk])
    }
  })
})

test('a read-only mount: no verdict while it is, and the same store works again', privileged, async () => {
  await stage(async (folder) => {
    const disk = join(folder, 'disk')
    mkdirSync(disk)
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=4m', 'tmpfs', disk])
    try {
      const path = join(disk, 'leases.db')
      const store = sqliteStore({ path })
      const held = await hold(store)
      await store.close()
      execFileSync('mount', ['-o', 'remount,ro', disk])
      const reader = sqliteStore({ path })
      await refuses(reader.renew(held, call()), path, /mounted read-only/, 'none')
      await refuses(sqliteStore({ path: join(disk, 'new.db') }).acquire(lasting(), call()), disk, /read-only/, 'none')
      execFileSync('mount', ['-o', 'remount,rw', disk])
      assert.equal((await reader.renew(held, call())).kind, 'renewed')
      await reader.close()
    } finally {
      execFileSync('umount', [disk])
    }
  })
})

test('another user: refused in one line without rights, welcome with them', privileged, async () => {
  await stage(async (folder, actor) => {
    const path = join(folder, 'leases.db')
    const store = sqliteStore({ path })
    const held = await hold(store)
    const nobody = ['setpriv', '--reuid=65534', '--regid=65534', '--clear-groups']
    const stranger = await actor({ through: nobody })
    await assert.rejects(stranger.acquire(lasting()), { effect: 'none', message: /no permission for/ })
    chmodSync(folder, 0o755)
    await assert.rejects(stranger.acquire(lasting()), { effect: 'none', message: /no permission to read and write/ })
    openToAll(folder)
    assert.equal((await stranger.acquire(lasting())).kind, 'held')
    chmodSync(folder, 0o700)
    // It can no longer look at the file: no verdict, and not a loss.
    await assert.rejects(stranger.renew(held), { effect: 'none', message: /no permission/ })
    chmodSync(folder, 0o777)
    assert.equal((await stranger.renew(held)).kind, 'renewed')
    await store.close()
  })
})

test('a network file system is refused: a real one', withSshfs, async () => {
  await stage(async (folder) => {
    const [far, near] = [join(folder, 'far'), join(folder, 'near')]
    mkdirSync(far)
    mkdirSync(near)
    withRaw(join(far, 'there.db'), (raw) => raw.exec('CREATE TABLE a (b)'))
    // No ssh: sshfs talks to the server program through a pipe.
    const server = `#!/bin/sh\nexec /usr/lib/openssh/sftp-server\n`
    writeFileSync(join(folder, 'ssh'), server, { mode: 0o755 })
    execFileSync('sshfs', ['-o', `ssh_command=${join(folder, 'ssh')}`, `nowhere:${far}`, near])
    try {
      for (const name of ['there.db', 'new.db']) {
        const store = sqliteStore({ path: join(near, name) })
        await refuses(store.acquire(lasting(), call()), near, /network file system \(fuse\.sshfs\)/, 'unsafe')
        await store.close()
      }
      assert.ok(!existsSync(join(far, 'new.db')), 'nothing was created')
    } finally {
      execFileSync('fusermount3', ['-u', near])
    }
  })
})

test(
  'a single file mounted at another name is refused there; the folder mounted elsewhere is not',
  privileged,
  async () => {
    await twoFolders(async ({ a, b, holder, held, open, actor }) => {
      const other = open(b)
      const heldThere = await hold(other)
      execFileSync('mount', ['--bind', a, b])
      try {
        await refusesAll(open(b), held, /mount of its own.*mount the whole folder/)
        // Mounted over what another holder has open: a loss for that one, and no way on.
        assert.deepEqual(await other.renew(heldThere, call()), { kind: 'lost', reason: 'missing' })
        await refusesAll(other, held, /mount of its own/)
        assert.equal((await holder.renew(held, call())).kind, 'renewed')
      } finally {
        execFileSync('umount', [b])
      }
      execFileSync('mount', ['--bind', join(a, '..'), join(b, '..')])
      // SQLite closes no descriptor while another connection of its process has the same file open.
      const elsewhere = await actor({ path: b })
      try {
        assert.equal((await elsewhere.acquire(lasting())).kind, 'held')
      } finally {
        await elsewhere.kill()
        execFileSync('umount', [join(b, '..')])
      }
    })
  },
)

test(
  'a file mounted over itself, or over its log, while held: newcomers are refused, and never two hold',
  privileged,
  async () => {
    await twoFolders(async ({ a, b, holder, held, open }) => {
      execFileSync('mount', ['--bind', a, a])
      try {
        await refusesAll(open(a), held, /mount of its own/)
        assert.equal((await holder.renew(held, call())).kind, 'renewed')
      } finally {
        execFileSync('umount', [a])
      }
      writeFileSync(b, '')
      execFileSync('mount', ['--bind', b, `${a}-wal`])
      try {
        await refusesAll(open(a), held, /-wal is a mount of its own/)
        assert.deepEqual(await holder.renew(held, call()), { kind: 'lost', reason: 'missing' })
      } finally {
        execFileSync('umount', [`${a}-wal`])
      }
      assert.ok(existsSync(a) && statSync(b).size === 0)
    })
  },
)

test('no permission to look is no verdict', privileged, async () => {
  await stage(async (folder, actor) => {
    const inner = join(folder, 'inner')
    mkdirSync(inner)
    chmodSync(folder, 0o755)
    chmodSync(inner, 0o700)
    const nobody = ['setpriv', '--reuid=65534', '--regid=65534', '--clear-groups']
    const stranger = await actor({ through: nobody, path: join(inner, 'l.db') })
    const held = { ...lasting(), fence: 7n }
    const refusal = { effect: 'none', message: /no permission/ }
    await assert.rejects(stranger.renew(held), refusal)
    await assert.rejects(stranger.release(held), refusal)
    await assert.rejects(stranger.inspect(held.key), refusal)
  })
})
