/** By default, mysql2 compiles a parser for each result, which Cloudflare Workers and a flag of Node.js forbid. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { createConnect } from '../../../src/connect/mysql-client.js'
import { parseMysqlUrl } from '../../../src/connect/mysql-url.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { cliBeside, writeFiles } from '../../support/host/packaging.js'
import { establishedMariadb } from '../../support/servers/mariadb.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'

const cli = cliFixture()
const server = await establishedMariadb()
after(() => server.end())
await allowBothKinds(server)
const env = { NODE_OPTIONS: '--disallow-code-generation-from-strings' }
const library = new URL('../../../src/connect/index.js', import.meta.url).href

for (const locks of ['session', 'table']) {
  const url = `${server.database.url}?locks=${locks}`

  for (const heartbeat of ['event-loop', 'thread'])
    test(`${locks}, heartbeat ${heartbeat}: a lock is taken and renewed without code generation`, async () => {
      const program = `const { connect } = await import(${JSON.stringify(library)})
        const leases = await connect('${url}', { heartbeat: '${heartbeat}', ttlMs: 30_000 })
        await leases.run('${locks}', { waitMs: 60_000 }, async (lease) => {
          await lease.renew()
          console.log((await leases.inspect('${locks}')).state)
        })
        await leases.close()`
      const { code, stdout, stderr } = await cli.spawn(process.execPath, ['--input-type=module', '-e', program], {
        env,
      }).ended
      assert.deepEqual([code, stdout], [0, 'held\n'], stderr)
    })

  test(`${locks}: holdfast run works without code generation`, async () => {
    const { code, stdout, stderr } = await cli.run(['run', '--store', url, locks, '--', 'echo', 'ran'], { env })
    assert.deepEqual([code, stdout], [0, 'ran\n'], stderr)
  })
}

test('an installed mysql2 that is too old to do without code generation is passed over', async (t) => {
  const project = mkdtempSync(join(tmpdir(), 'holdfast-'))
  t.after(() => rmSync(project, { recursive: true }))
  writeFiles(join(project, 'node_modules/mysql2'), {
    'package.json': '{ "version": "3.12.0" }',
    'index.js': "throw new Error('the old driver was loaded')",
  })
  const args = [
    cliBeside(project),
    'run',
    '--store',
    `${server.database.url}?locks=session`,
    'old',
    '--',
    'echo',
    'ran',
  ]
  assert.match((await cli.spawn(process.execPath, args).ended).stderr, /the old driver was loaded/)
  assert.equal((await cli.spawn(process.execPath, args, { env }).ended).stdout, 'ran\n')
})

test('elsewhere, the driver keeps its compiled parsers', async (t) => {
  const connection = await createConnect(parseMysqlUrl(server.database.url), () => {}).connect()
  t.after(() => connection.destroy())
  await connection.promise().connect()
  assert.equal(connection.config.disableEval, false)
})
