/** The faults of the SQL guards on MySQL 8.4, and behind PgBouncer. */
import { after } from 'node:test'
import { earlyCommitTests } from '../integration/fencing/early-commits.js'
import { mysqlFaultTests } from '../integration/fencing/mysql-faults.js'
import { mysqlWithAccounts, postgresWithAccounts } from '../support/orms/databases.js'
import { pgbouncer } from '../support/servers/pgbouncer.js'

const [mysql, pooled] = await Promise.all([mysqlWithAccounts('mysql8'), postgresWithAccounts('PgBouncer')])
const bouncer = await pgbouncer(pooled.server, 'transaction', 4)
after(() => bouncer.end())

mysqlFaultTests(mysql)
earlyCommitTests({ ...pooled, url: pooled.url.replace(`:${pooled.server.port}`, `:${bouncer.port}`) })
