/** The contract of the guards' clients, with the option `openWith`. */
import { IS_SAMPLE } from '../../support/host/sample.js'
import { openWithContract } from '../../support/orms/contract.js'
import { mysqlWithAccounts, postgresWithAccounts } from '../../support/orms/databases.js'

const [postgres, mariadb] = await Promise.all([postgresWithAccounts('PostgreSQL'), mysqlWithAccounts('mariadb')])

openWithContract(postgres, IS_SAMPLE ? ['Prisma 7'] : undefined)
openWithContract(mariadb, IS_SAMPLE ? ['TypeORM'] : undefined)
