/** The contract of the guards' clients behind PgBouncer, and in a database whose default is SERIALIZABLE. */
import { after } from 'node:test'
import { IS_SAMPLE } from '../../support/host/sample.js'
import { clientContract } from '../../support/orms/contract.js'
import { postgresWithAccounts } from '../../support/orms/databases.js'
import { pgbouncer } from '../../support/servers/pgbouncer.js'

const names = IS_SAMPLE ? ['the driver', 'Kysely', 'Prisma 7'] : undefined

const [pooled, strict] = await Promise.all([postgresWithAccounts('PgBouncer'), postgresWithAccounts('SERIALIZABLE')])
const bouncer = await pgbouncer(pooled.server, 'transaction', 4)
after(() => bouncer.end())
await strict.sql("ALTER DATABASE postgres SET default_transaction_isolation = 'serializable'")

clientContract({ ...pooled, url: pooled.url.replace(`:${pooled.server.port}`, `:${bouncer.port}`) }, names)
clientContract({ ...strict, isSerializable: true }, names)
