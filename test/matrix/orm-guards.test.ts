/** The contract of the guards' clients on the latest servers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { mysqlGuard, prismaTransactions } from '../../src/fencing/index.js'
import { mysqlSessionTests } from '../integration/fencing/mysql-sessions.js'
import { IS_SAMPLE } from '../support/host/sample.js'
import { prismaClient } from '../support/host/sql-clients.js'
import { clientContract, openWithContract } from '../support/orms/contract.js'
import { countRoundTrips } from '../support/orms/costs.js'
import { mysqlWithAccounts, postgresWithAccounts } from '../support/orms/databases.js'

const [postgres, mysql] = await Promise.all([
  postgresWithAccounts('PostgreSQL 18', { toolchain: 'postgres18' }),
  mysqlWithAccounts('mysql9'),
])

for (const database of [postgres, mysql]) clientContract(database, IS_SAMPLE ? ['the driver', 'Drizzle'] : undefined)

for (const database of IS_SAMPLE ? [] : [postgres, mysql]) openWithContract(database)

mysqlSessionTests(mysql)

test('MySQL takes one round trip more than MariaDB, because its INSERT returns no rows', async () => {
  assert.deepEqual(await countRoundTrips(mysql, 'the driver'), { plain: 3, advance: 3, write: 8, once: 9 })
})

test('Prisma on MySQL without useTextProtocol is told of that option', async (t) => {
  const prisma = prismaClient(mysql.url)
  t.after(() => prisma.$disconnect())
  const writing = mysqlGuard(prismaTransactions(prisma as never)).write({ key: 'job', fence: 1n }, assert.fail)
  await assert.rejects(writing, /useTextProtocol/)
})
