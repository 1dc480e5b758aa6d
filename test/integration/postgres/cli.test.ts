/** The CLI against a real PostgreSQL server. */
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { freePort } from '../../../lab/torture/servers/ports.js'
import {
  alive,
  cliFixture,
  eventually,
  ONE_LINE,
  PROCESS_TREE,
  pidsIn,
  START_MS,
  tryKill,
} from '../../support/cli/fixture.js'
import { findHelpers, waitForHelper } from '../../support/cli/run-losses.js'
import { assertKillStopsCommand, exerciseCommands, listAliveScript } from '../../support/cli/store-scenarios.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer, postgresStandby } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'

const cli = cliFixture()
const server = await postgresServer()
after(() => server.end())
const store = `${server.url()}?locks=session`
const env = { HOLDFAST_STORE: store }
const TRUST_RESTART = '--trust-restart'

describe('postgres://', () => {
  test('run, ls, show, revoke and doctor', async () => {
    assert.match(
      await exerciseCommands(cli, env, [TRUST_RESTART]),
      /^postgres at 127\.0\.0\.1:\d+, database postgres, version \d+/,
    )
  })

  test('revoke --force of a paused writer does not list its 64 slots', async (t) => {
    const command = ['sh', '-c', 'echo started; exec sleep 600']
    const writer = cli.start(['run', TRUST_RESTART, '--ttl', '30s', '--write', 'paused', '--', ...command], { env })
    t.after(() => tryKill(writer.pid))
    await eventually('the writer has started', () => writer.stdout() !== '', START_MS)
    process.kill(writer.pid, 'SIGSTOP')
    const { code, stderr } = await cli.run(['revoke', '--force', '--yes', 'paused'], { env })
    assert.equal(code, 0)
    assert.match(stderr, /"paused" is free now; also freed: (?:"[^"]+", ){2}"[^"]+" and 61 more;/)
  })

  test('after a SIGKILL of holdfast, its command dies before the next holder starts', () =>
    assertKillStopsCommand(cli, env, [TRUST_RESTART]))

  test('control: if the watchdogs die too, the connection closes and the commands overlap', async () => {
    const holder = cli.start(['run', TRUST_RESTART, 'alone', '--', 'sh', '-c', PROCESS_TREE], { env })
    await eventually('the process tree has started', () => pidsIn(holder.stdout()).length === 4, START_MS)
    const family = pidsIn(holder.stdout())
    await waitForHelper(holder.pid, 'watchdog')
    const { watchdog, backup } = findHelpers(holder.pid)
    // Stop all three first, or a survivor would kill the command.
    for (const signal of ['SIGSTOP', 'SIGKILL'] as const)
      for (const pid of [backup, watchdog, holder.pid]) process.kill(pid, signal)
    const next = await cli.run(['run', TRUST_RESTART, 'alone', '--', 'sh', '-c', listAliveScript(family)], { env })
    for (const pid of family) tryKill(pid)
    await holder.ended
    assert.equal(next.stdout, 'alive\nalive\nalive\nalive\ndone\n')
  })

  test('the watchdog also keeps a TLS connection open', async () => {
    const secure = await postgresServer()
    try {
      const ca = secure.useTls()
      await secure.stopNow()
      await secure.start()
      const query = `locks=session&sslmode=verify-full&sslrootcert=${ca}`
      const url = `postgres://postgres@localhost:${secure.port}/postgres?${query}`
      const holder = cli.start(['run', TRUST_RESTART, 'k', '--', 'sh', '-c', PROCESS_TREE], {
        env: { HOLDFAST_STORE: url },
      })
      await eventually('the process tree has started', () => pidsIn(holder.stdout()).length === 4, START_MS)
      assert.deepEqual(
        await secure.sql(`select ssl from pg_stat_ssl join pg_locks using (pid) where objid::bigint % 2 = 0`),
        ['true'],
      )
      const next = cli.start(['run', TRUST_RESTART, 'k', '--', 'sh', '-c', listAliveScript(pidsIn(holder.stdout()))], {
        env: { HOLDFAST_STORE: url },
      })
      await eventually('it waits', () => /waiting/.test(next.stderr()), START_MS)
      holder.process.kill('SIGKILL')
      assert.equal((await next.ended).stdout, 'done\n')
      await holder.ended
    } finally {
      await secure.end()
    }
  })

  test('terminating the session kills the command and exits with 76', async () => {
    const holder = cli.start(['run', TRUST_RESTART, 'ended', '--', 'sh', '-c', PROCESS_TREE], { env })
    await eventually('the process tree has started', () => pidsIn(holder.stdout()).length === 4, START_MS)
    await server.sql(
      `select pg_terminate_backend(pid) from pg_locks where locktype = 'advisory' and objid::bigint % 2 = 0`,
    )
    assert.equal(await holder.exited, 76)
    assert.deepEqual(pidsIn(holder.stdout()).filter(alive), [])
    assert.match((await holder.ended).stderr, /session/)
  })

  test('a newly started server reports its restart grace period', async () => {
    const { code, stderr } = await cli.run(['run', '--store', `${store}&max-ttl=1h`, '-n', 'young', '--', 'true'])
    assert.equal(code, 75)
    assert.match(stderr, /for another (?:1h|59m).*\d+ s ago.*restart grace period.*The lease table.*--trust-restart/)
    const short = ['--store', `${store}&max-ttl=6s`, '--ttl', '6s']
    assert.equal((await cli.run(['run', ...short, 'young', '--', 'true'])).code, 0)
  })
})

for (const kind of ['a plain URL', 'session locks'])
  describe(`${kind}: connection errors are reported without the password`, { concurrency: 2 }, () => {
    const refuses = async (plain: string, code: number, message: RegExp, allCommands = false) => {
      const url = kind === 'a plain URL' ? plain : `${plain}${plain.includes('?') ? '&' : '?'}locks=session`
      const commands = [['run', '-n', 'k', '--', 'touch', 'ran'], ['ls'], ['show', 'k'], ['revoke', 'k'], ['doctor']]
      for (const args of allCommands ? commands : commands.slice(0, 1)) {
        const result = await cli.run(args, { env: { HOLDFAST_STORE: url } })
        const about = `${args.join(' ')}\n${result.stdout}\n${result.stderr}`
        assert.equal(result.code, code, about)
        assert.doesNotMatch(result.stdout + result.stderr, /secret/, about)
        if (args[0] === 'doctor' && code === 78) assert.match(result.stdout, message, about)
        else {
          assert.match(result.stderr, message, about)
          assert.match(result.stderr, ONE_LINE, about)
        }
      }
    }

    test('a server that is down exits with 69', async () => {
      const port = await freePort()
      await refuses(
        `postgres://u:secret@127.0.0.1:${port}/db`,
        69,
        new RegExp(`postgres at 127\\.0\\.0\\.1:${port}, database db.*ECONNREFUSED`),
        true,
      )
    })

    test('an unknown database or role exits with 69', async () => {
      await refuses(`postgres://postgres:secret@127.0.0.1:${server.port}/nowhere`, 69, /the database does not exist/)
      await refuses(
        `postgres://nobody:secret@127.0.0.1:${server.port}/postgres`,
        69,
        /authentication failed.*role "nobody" does not exist/,
      )
    })

    test('a Redis server at the address exits with 69', async () => {
      const redis = await redisServer()
      try {
        await refuses(
          `postgres://u:secret@127.0.0.1:${redis.port}/db?connect-timeout=500ms`,
          69,
          /postgres at .*(?:no response|(?:connection|login) timed out|connection timeout)/,
        )
      } finally {
        await redis.end()
      }
    })

    test('a MariaDB server at the address exits with 69', async () => {
      const mariadb = await mariadbServer()
      try {
        await refuses(`postgres://u:secret@127.0.0.1:${mariadb.port}/db`, 69, /is not a PostgreSQL server/)
      } finally {
        await mariadb.end()
      }
    })

    test('a standby exits with 78', async () => {
      const standby = await postgresStandby(server)
      try {
        await refuses(
          `postgres://postgres:secret@127.0.0.1:${standby.port}/postgres`,
          78,
          /is a standby .*connect to the (?:writable )?primary/,
          true,
        )
      } finally {
        await standby.end()
      }
    })
  })
