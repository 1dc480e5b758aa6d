/** What a new user reads when the server has just started, and whether the advice works when it is followed. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { ROOT } from '../../support/host/packaging.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'

const cli = cliFixture()

/** Returns the library's warning and error, the CLI's error, and the finding of `doctor`. */
async function messagesOf(...urls: string[]): Promise<string[]> {
  const warnings = new Map<string, string>()
  const onWarning = ({ code, message }) => warnings.set(code, message)
  await using leases = await connect(urls, { ttlMs: 30_000, onWarning })
  const error = await leases.tryAcquire('k').catch((error) => error)
  assert.equal(error.code, 'ERR_LEASE_NOT_READY')
  const stores = urls.flatMap((url) => ['--store', url])
  const [run, doctor] = await Promise.all([
    cli.run(['run', ...stores, '--ttl', '30s', '-n', 'k', '--', 'true']),
    cli.run(['doctor', ...stores, '--json']),
  ])
  assert.equal(run.code, 75, run.stderr)
  const finding = JSON.parse(doctor.stdout).findings.find(({ message }) => /not ready/.test(message))
  const messages = [warnings.get('HOLDFAST_RESTART_GRACE'), error.message, run.stderr, finding?.message].map(String)
  for (const message of messages) assertLinksExist(message)
  return messages
}

function assertLinksExist(message: string): void {
  for (const [, page, anchor] of message.matchAll(/(docs\/[\w/]+\.md)#([\w-]+)/g))
    assert.match(readFileSync(join(ROOT, page), 'utf8'), new RegExp(`^#+ ${anchor.replaceAll('-', ' ')}$`, 'im'))
}

async function assertGrants(...urls: string[]): Promise<void> {
  await using leases = await connect(urls, { onWarning() {} })
  assert.equal(await leases.run('k', { waitMs: 10_000 }, () => 'ran'), 'ran')
}

const HOW_LONG = /for (?:the next|another) [\d.]+ ?m?s: /.source
const IN_ORDER = new RegExp(`${HOW_LONG}.*In development, add trust-restart=yes.*docs/stores/\\w+\\.md#restart-grace`)

for (const [name, args, wrongSetting] of [
  ['default', [], undefined],
  ['partly durable', ['--appendonly', 'yes', '--appendfsync', 'everysec'], 'appendfsync everysec'],
  ['durable', ['--appendonly', 'yes', '--appendfsync', 'always'], undefined],
] as const)
  test(`a ${name} Redis: how long, what to do in development, and a link`, async (t) => {
    const server = await redisServer({ args })
    t.after(() => server.end())
    const messages = await messagesOf(server.url())
    for (const message of messages) {
      assert.match(message, IN_ORDER)
      assert.deepEqual(message.match(/append\w+ \w+/g), wrongSetting ? [wrongSetting] : null)
    }
    assert.ok(messages[0].split(' ').length <= 50, messages[0])
    await assertGrants(`${server.url()}?trust-restart=yes`)
  })

test('a quorum gives the advice once', async (t) => {
  const servers = await Promise.all([redisServer(), redisServer({ args: ['--appendonly', 'yes'] }), redisServer()])
  t.after(() => Promise.all(servers.map((server) => server.end())))
  const urls = servers.map((server) => server.url())
  for (const message of await messagesOf(...urls)) {
    assert.match(message, IN_ORDER)
    assert.equal(message.match(/In development/g)?.length, 1, message)
  }
  await assertGrants(...urls.map((url) => `${url}?trust-restart=yes`))
})

const TABLE =
  /The lease table, which is the default, needs no grace period.* follow "Changing stores".*changing-stores\.md/

async function checkSql(url: string): Promise<void> {
  for (const message of await messagesOf(`${url}?locks=session`))
    assert.match(message, new RegExp(`${HOW_LONG}.*${TABLE.source}`))
  // The recommendation does not depend on a running grace period.
  assert.match((await cli.run(['doctor', '--store', `${url}?locks=session&trust-restart=yes`])).stdout, TABLE)
  await assertGrants(`${url}?locks=table`)
  assert.doesNotMatch((await cli.run(['doctor', '--store', `${url}?locks=table`])).stdout, /which is the default/)
}

test('PostgreSQL recommends the table', async (t) => {
  const server = await postgresServer()
  t.after(() => server.end())
  await checkSql(server.url())
})

test('MariaDB recommends the table', async (t) => {
  const server = await mariadbServer()
  t.after(() => server.end())
  await checkSql(`mysql://root@127.0.0.1:${server.port}/test`)
})
