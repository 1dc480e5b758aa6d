/** Rolling deploys from the latest release and back, for each way in which a fleet can select its kind of locks. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { after, describe, test } from 'node:test'
import { promisify } from 'node:util'
import { SESSIONS_IN_USE } from '../support/checks/lock-kinds.js'
import { establishedMariadb } from '../support/servers/mariadb.js'
import { establishedPostgres } from '../support/servers/postgres.js'
import { dialectOf, newDatabase } from '../support/servers/sql-databases.js'
import { current, previous, releaseOf } from './versions.js'

/** The last release in which a plain URL selected session locks. */
const withSessions = releaseOf('0.9.5')

const servers = await Promise.all([establishedPostgres(), establishedMariadb()])
after(() => Promise.all(servers.map((server) => server.end())))

/** Applies the migration that the release prints, and returns the only role that may use the tables. */
async function restrictedRole(db, query, release) {
  const user = await db.newRole()
  const args = [release.cli, 'schema', '--json', '--store', db.url(query, { user })]
  await db.sql(...JSON.parse((await promisify(execFile)(process.execPath, args)).stdout))
  return user
}

async function start(db, version, fleet, user) {
  if (fleet !== 'a pool')
    return db.own(await (await version.load('./connect')).connect(db.url(fleet, { user }), db.options))
  const factory = (await version.load(`./${db.dialect}`))[`${db.dialect}TableStore`]
  return db.own((await version.load('.')).createLeases(factory(db.pool(user)), db.options))
}

/** The next process starts while the old one holds the key, and takes it over with a higher token. */
async function replace(old, next) {
  const lease = await old.acquire('k')
  assert.equal(await next.tryAcquire('k'), null)
  await lease.renew()
  await lease.release()
  await old.close()
  await next.run('k', { waitMs: 20_000 }, ({ fence }) => assert.ok(fence > lease.fence))
  return next
}

for (const server of servers)
  for (const isRestricted of [false, true])
    describe(`${dialectOf(server)}, a role that ${isRestricted ? 'may not' : 'may'} create tables`, () => {
      const roleFor = (db, query, release = previous) => (isRestricted ? restrictedRole(db, query, release) : undefined)

      for (const fleet of ['', 'locks=table', 'a pool', 'locks=session'])
        test(`a fleet with ${fleet || 'a plain URL'} has one holder through an upgrade and a rollback`, async (t) => {
          const db = await newDatabase(t, server)
          const user = await roleFor(db, fleet === 'a pool' ? 'locks=table' : fleet)
          const upgraded = await replace(await start(db, previous, fleet, user), await start(db, current, fleet, user))
          await replace(upgraded, await start(db, previous, fleet, user))
        })

      test('a plain URL that 0.9.5 has used is refused, and works with locks=session', async (t) => {
        const db = await newDatabase(t, server)
        const user = await roleFor(db, '', withSessions)
        const [old, plain] = [await start(db, withSessions, '', user), await start(db, current, '', user)]
        await old.run('k', () => assert.rejects(plain.tryAcquire('k'), SESSIONS_IN_USE))
        const upgraded = await replace(old, await start(db, current, 'locks=session', user))
        await upgraded.close()
        await assert.rejects(plain.tryAcquire('k'), SESSIONS_IN_USE)
      })
    })
