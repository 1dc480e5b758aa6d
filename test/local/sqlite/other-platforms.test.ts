/** Imitates macOS and Windows. The clocks and system calls remain those of Linux. */
import assert from 'node:assert/strict'
import { existsSync, realpathSync } from 'node:fs'
import { resolve } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { sqliteAdapter } from '../../../src/connect/sqlite.js'
import { createLeases } from '../../../src/index.js'
import { describeWindowsShare } from '../../../src/stores/sqlite/file/windows-share.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { isolatedLinuxTest } from '../../support/cli/fixture.js'
import { IMITATIONS } from '../../support/host/platform.js'
import { withSandbox } from '../../support/sqlite/actors.js'
import { hold } from '../../support/sqlite/holds.js'

const onMacOs = { env: IMITATIONS.macOS }

isolatedLinuxTest('on macOS, the first cron run after a minimum hold or a killed holder gets the key', async (cli) => {
  const cron = async (key: string, ...flags: string[]) => {
    const result = await cli.run(['run', '-n', '-E', '0', '--quiet', ...flags, key, '--', 'echo', 'ran'], onMacOs)
    assert.equal(result.code, 0, result.stderr)
    return result.stdout
  }
  const killed = cli.start(['run', '--ttl', '3s', 'killed', '--', 'sh', '-c', 'echo pid $$; exec sleep 60'], onMacOs)
  await killed.waitForOutput(/^pid \d+$/m)
  cli.kill()
  assert.equal(await cron('ended', '--min-hold', '3s'), 'ran\n')
  assert.equal(await cron('lasting', '--min-hold', '1h'), 'ran\n')
  await sleep(3_200)
  assert.deepEqual(await Promise.all(['killed', 'ended', 'lasting'].map((key) => cron(key))), ['ran\n', 'ran\n', ''])
})

function pretendWindows(t) {
  const { platform } = process
  t.after(() => Object.defineProperty(process, 'platform', { value: platform }))
  Object.defineProperty(process, 'platform', { value: 'win32' })
}

test('on Windows, UNC paths are shares, but the long forms of local paths are not', (t) => {
  const shares = ['//server/share/l.db', '//?/UNC/server/share/l.db', '//./unc/server/share/l.db', '//wsl$/Debian/l.db']
  const paths = [...shares, 'C:/l.db', '//?/C:/l.db', '//./C:/l.db', '//?/Volume{1}/l.db']
  pretendWindows(t)
  assert.deepEqual(
    paths.filter((path) => describeWindowsShare(path.replaceAll('/', '\\'))),
    shares,
  )
})

test('on a drive that is mapped to a share, the store is refused before it creates a file', (t) =>
  withSandbox(async (directory) => {
    pretendWindows(t)
    t.mock.method(realpathSync, 'native', (path) => `\\\\server\\share${realpathSync(path)}`)
    await using leases = createLeases(sqliteStore({ path: `${directory}/leases.db` }))
    const refusal = { name: 'StoreUnsafeError', message: /network share.*local disk/ }
    await assert.rejects(leases.check(), refusal)
    await assert.rejects(leases.tryAcquire('k'), refusal)
    assert.equal(existsSync(`${directory}/leases.db`), false)
  }))

test('on Windows, the slashes before a drive letter are not part of the path', (t) => {
  const pathOf = (url: string) => sqliteAdapter.schemes.sqlite?.(url).path
  assert.equal(pathOf('sqlite:///C:/data/l.db'), '/C:/data/l.db')
  pretendWindows(t)
  for (const url of ['sqlite:///C:/data/l.db', 'sqlite:/C:/data/l.db', 'sqlite:///C%3A/data/l.db'])
    assert.equal(pathOf(url), resolve('C:/data/l.db'))
  assert.equal(pathOf('sqlite:///data/l.db'), '/data/l.db')
})

test("the store's connection asks macOS to flush the drive's cache", async () => {
  await withSandbox(async (directory) => {
    const connections = new Set()
    class Recorded extends DatabaseSync {
      constructor(...args) {
        super(...args)
        connections.add(this)
      }
      close() {
        connections.delete(this)
        super.close()
      }
    }
    const application = new Recorded(`${directory}/leases.db`, { timeout: 0 })
    const store = sqliteStore(application)
    await hold(store)
    const settings = [...connections].map((each) => each.prepare('PRAGMA fullfsync').get().fullfsync)
    await store.close()
    application.close()
    assert.deepEqual(settings, [0, 1])
  })
})
