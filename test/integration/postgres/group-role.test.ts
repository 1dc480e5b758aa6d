/** Follows the manual's advice for several logins. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { after, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { postgresServer } from '../../support/servers/postgres.js'

const cli = cliFixture()
const server = await postgresServer()
after(() => server.end())
await server.sql('create role app; create role blue login in role app; create role green login in role app')

const urlOf = (user: string, database: string) => `postgres://${user}@127.0.0.1:${server.port}/${database}`

async function assertBothLoginsWork(database: string, parameters = ''): Promise<void> {
  const ran: string[] = []
  for (const user of ['blue', 'green']) {
    await using leases = await connect(`${urlOf(user, database)}?${parameters}`)
    for (const slot of ['shared', user]) await leases.once('report', { slot }, () => void ran.push(slot))
  }
  assert.deepEqual(ran, ['shared', 'blue', 'green'])
}

test('with the role in the URL, the tables that one login creates serve the other', async () => {
  const page = readFileSync(new URL('../../../../docs/stores/postgres.md', import.meta.url), 'utf8')
  const [, parameter] = /`(options=\S+GROUP)`/.exec(page)
  await server.sql('create database created owner app')
  await assertBothLoginsWork('created', parameter.replace('GROUP', 'app'))
})

test('the migration for the group role serves both logins, also if one of them has created the tables', async () => {
  await server.sql('create database migrated owner app')
  {
    await using leases = await connect(urlOf('blue', 'migrated'))
    await leases.run('k', () => {})
  }
  const { stdout } = await cli.run(['schema', '--store', urlOf('app', 'migrated')])
  await server.sql(stdout, { database: 'migrated' })
  await assertBothLoginsWork('migrated')
})
