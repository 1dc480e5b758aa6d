import { clientContract } from '../../support/orms/contract.js'
import { postgresWithAccounts } from '../../support/orms/databases.js'

clientContract(await postgresWithAccounts('PostgreSQL'))
