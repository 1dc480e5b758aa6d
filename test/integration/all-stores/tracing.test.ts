/** Runs the stores under OpenTelemetry's own instrumentations of their drivers. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { cliFixture } from '../../support/cli/fixture.js'
import { readSpans, tracedEnv } from '../../support/frameworks/spans.js'
import { establishedMariadb } from '../../support/servers/mariadb.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { establishedRedis } from '../../support/servers/redis.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'

const cli = cliFixture()
const servers = await Promise.all([establishedPostgres(), establishedMariadb(), establishedRedis()])
after(() => Promise.all(servers.map((server) => server.end())))
await Promise.all([allowBothKinds(servers[0]), allowBothKinds(servers[1])])
const [postgres, mysql, redis] = [servers[0].url(), servers[1].database.url, servers[2].url()]

async function spansOf(kind, url, mode = '') {
  const file = join(cli.directory, `${kind} ${mode}.jsonl`)
  const program = fileURLToPath(new URL('../../support/children/traced.js', import.meta.url))
  const { code, stderr } = await cli.spawn(process.execPath, [program, kind, url, mode], { env: tracedEnv(file) }).ended
  assert.equal(code, 0, stderr)
  return readSpans(file)
}

const isStatement = ({ statement }) => statement !== ''

for (const [kind, url] of Object.entries({
  'pg table': postgres,
  'pg wrapper': postgres,
  'pg session': postgres,
  'mysql table': mysql,
  'mysql session': mysql,
  ioredis: redis,
  redis,
})) {
  test(`${kind}: the store starts no traces, and the application's queries keep theirs`, async () => {
    const spans = await spansOf(kind, url)
    const paths = (text) => spans.filter(({ statement }) => statement.includes(text)).map(({ path }) => path.join())
    assert.deepEqual(paths('app in lease'), Array(20).fill('request,holdfast.hold'))
    assert.equal(paths('app alone').length, 2)
    assert.deepEqual(paths('app in job'), ['holdfast.hold'])
    const isExpected = ({ name, statement, path }) =>
      /^(?:request|startup|holdfast\.\w+)$/.test(name) || statement.includes('app ') || path[0] === 'startup'
    const others = spans.filter((span) => !isExpected(span)).map(({ name }) => name)
    // The application borrows a connection for each of its 23 queries. On a shared pool, the store opens it.
    assert.deepEqual(
      others.sort(),
      kind.startsWith('pg')
        ? [...Array(23).fill('pg-pool.connect'), 'pg.connect'].slice(0, kind === 'pg table' ? 23 : 24)
        : [],
    )
  })
}

test('the heartbeat thread starts no traces', async () => {
  const spans = await spansOf('thread', `${postgres}?locks=table`)
  assert.equal(spans.filter(({ name }) => name === 'request').length, 20)
  assert.deepEqual(spans.filter(isStatement), [])
})

test('control: once openTelemetry() is stopped, the statements of the store start traces', async () => {
  const spans = await spansOf('url', `${postgres}?locks=table`, 'stopped')
  assert.ok(spans.filter((span) => isStatement(span) && span.path.length === 0).length > 20)
})
