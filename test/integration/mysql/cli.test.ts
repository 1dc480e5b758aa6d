/** The CLI against a real MariaDB server. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { after, describe, test } from 'node:test'
import { createConnection } from 'mysql2/promise'
import { connect } from '../../../src/connect/index.js'
import { slotKeys } from '../../../src/patterns/shared-keys.js'
import { cliFixture, ONE_LINE } from '../../support/cli/fixture.js'
import { findHelpers, waitForHelper } from '../../support/cli/run-losses.js'
import { assertKillStopsCommand } from '../../support/cli/store-scenarios.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()
const server = await mariadbServer()
after(() => server.end())
await allowBothKinds(server)
const store = `${server.database.url}?locks=session`
const env = { HOLDFAST_STORE: store }
const TRUST_RESTART = '--trust-restart'

describe('mysql://', () => {
  test('the watchdogs keep every connection of a writer open', async () => {
    const start = (side: string) =>
      cli.start(['run', TRUST_RESTART, side, 'book', '-c', 'echo pid $$; cat'], { env, stdin: 'open' })
    const reader = start('--read')
    await reader.waitForOutput(/^pid/)
    // A lock that was waited for stays on a connection of its own.
    const writer = start('--write')
    await writer.waitForOutput(/waiting/)
    await until(
      'it waits in the server',
      async () =>
        (await server.sql("select id from information_schema.processlist where state = 'User lock'")).length > 0,
    )
    reader.process.stdin?.end()
    await writer.waitForOutput(/^pid/)
    await waitForHelper(writer.pid, 'watchdog')
    await using leases = await connect(store)
    const holders = () =>
      Promise.all(['book', ...slotKeys('book')].map(async (key) => (await leases.inspect(key))?.label))
    const before = await holders()
    assert.ok(!before.includes(undefined) && new Set(before).size > 1, `${before}`)
    const helpers = Object.values(findHelpers(writer.pid))
    for (const pid of helpers) process.kill(pid, 'SIGSTOP')
    try {
      writer.process.kill('SIGKILL')
      await writer.exited
      assert.deepEqual(await holders(), before)
    } finally {
      for (const pid of helpers) process.kill(pid, 'SIGCONT')
    }
    await writer.ended
    await until('all locks are free', async () => (await holders()).every((label) => label === undefined))
  })

  test('run, show, revoke and doctor work, and ls is refused', async () => {
    const holder = cli.start(
      ['run', TRUST_RESTART, '--quiet', 'job', '--', 'sh', '-c', 'echo "fence $HOLDFAST_FENCE"; exec sleep 60'],
      { env },
    )
    await holder.waitForOutput(/fence \d{16}/)
    const shown = JSON.parse((await cli.run(['show', '--json', 'job'], { env })).stdout)
    assert.deepEqual([shown.key, shown.state], ['job', 'held'])
    assert.match(shown.label, /^connection \d+ of app@/)
    const refused = await cli.run(['run', TRUST_RESTART, '-n', 'job', '--', 'true'], { env })
    assert.equal(refused.code, 75)
    assert.match(
      refused.stderr,
      /"job" is held by connection \d+ of app@.*free it at your own risk: holdfast revoke --force job/,
    )
    const listed = await cli.run(['ls'], { env })
    assert.equal(listed.code, 64)
    assert.match(listed.stderr, ONE_LINE)
    assert.match(listed.stderr, /cannot list leases.*holdfast show KEY/)
    const unforced = await cli.run(['revoke', 'job'], { env })
    assert.equal(unforced.code, 64)
    assert.match(unforced.stderr, /without --force.*holdfast revoke/)
    const freed = await cli.run(['revoke', '--force', '--yes', 'job'], { env })
    assert.equal(freed.code, 0)
    assert.match(freed.stderr, /also freed: whatever else connection \d+ held.*immediately/)
    assert.equal(await holder.exited, 76)
    assert.equal((await cli.run(['show', 'job'], { env })).code, 1)
    const free = await cli.run(['revoke', 'job'], { env })
    assert.equal(free.code, 1)
    assert.match(free.stderr, /"job" is not held/)
    const doctor = await cli.run(['doctor'], { env })
    assert.equal(doctor.code, 0)
    assert.match(doctor.stdout, /^mysql at 127\.0\.0\.1:\d+, database test, version \d+\./)
    assert.match(doctor.stdout, /all databases on this server share the same keys.*--namespace/)
  })

  test('after a SIGKILL of holdfast, its command dies before the next holder starts', () =>
    assertKillStopsCommand(cli, env, [TRUST_RESTART]))

  test('unresponsive quorum members are named without their passwords', async (t) => {
    const servers = ['mysql', 'mysql', 'postgres'].map((kind) => ({
      kind,
      listener: createServer().listen(0, '127.0.0.1'),
    }))
    await Promise.all(servers.map(({ listener }) => once(listener, 'listening')))
    t.after(() => servers.map(({ listener }) => listener.close()))
    const addresses = servers.map(({ kind, listener }) => ({
      kind,
      at: `127.0.0.1:${(listener.address() as AddressInfo).port}`,
    }))
    const stores = addresses.flatMap(({ kind, at }) => ['--store', `${kind}://app:secret@${at}/test?locks=session`])
    const { code, stderr } = await cli.run(['show', ...stores, 'k'])
    assert.equal(code, 69, stderr)
    const named = addresses.map(({ kind, at }) => `${kind} at ${at}, database test`)
    const advice = "if the server needs time to wake up, set the store's connect-timeout"
    assert.ok(stderr.endsWith(`: ${named.join(' and ')}: no response; ${advice}\n`), stderr)
    assert.doesNotMatch(stderr, /secret/)
  })

  test('run reports a locked fence table while it waits', async (t) => {
    const running = () => cli.start(['run', TRUST_RESTART, '--ttl', '20s', 'free-key', '--', 'true'], { env })
    assert.equal(await running().exited, 0)
    const locker = await createConnection(server.config)
    t.after(() => locker.destroy())
    await locker.query('LOCK TABLES holdfast_lease_fences READ')
    const waiter = running()
    await until('it reports the locked table', async () => /is locked by another session/.test(waiter.stderr()))
    await locker.end()
    const { code, stderr } = await waiter.ended
    assert.equal(code, 0)
    assert.match(stderr, /"free-key".*table holdfast_lease_fences is locked/)
    assert.doesNotMatch(stderr, /held by|revoke|respon(?:se|d)|unavailable/)
  })

  test('a dump that locks the lease table is named as the cause of the loss', async (t) => {
    const args = [
      'run',
      '--store',
      `${server.database.url}?locks=table`,
      '--ttl',
      '3s',
      'dump',
      '-c',
      'echo started; cat',
    ]
    const holder = cli.start(args, { stdin: 'open' })
    await holder.waitForOutput(/^started/)
    const locker = await createConnection(server.config)
    t.after(() => locker.destroy())
    // What mysqldump sends by default.
    await locker.query('LOCK TABLES holdfast_leases READ LOCAL, holdfast_pruned_fence READ LOCAL')
    const { code, stderr } = await holder.ended
    assert.equal(code, 76, stderr)
    assert.match(stderr, /mysqldump .*--single-transaction/)
    t.diagnostic(stderr)
  })

  test('the restart grace period and connection errors are reported without the password', async () => {
    const withoutWarning = (stderr: string) => stderr.replace(/^holdfast: --trust-restart.*\n/, '')
    const restarted = await cli.run(['run', '-n', 'young', '--', 'true'], {
      env: { HOLDFAST_STORE: `${store}&max-ttl=1h` },
    })
    assert.equal(restarted.code, 75, restarted.stderr)
    assert.match(restarted.stderr, /restart grace period/)
    for (const [url, code] of [
      [store.replace('app@', 'app:secret@'), 69],
      [store.replace('/test?', '?'), 64],
      [`${store}&ssl=verify`, 69],
    ] as const) {
      const { code: got, stderr } = await cli.run(['run', TRUST_RESTART, '--store', url, 'k', '--', 'true'])
      assert.equal(got, code, stderr)
      assert.match(withoutWarning(stderr), ONE_LINE)
      assert.doesNotMatch(stderr, /secret/)
    }
  })
})
