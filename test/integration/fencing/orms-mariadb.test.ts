import { clientContract } from '../../support/orms/contract.js'
import { mysqlWithAccounts } from '../../support/orms/databases.js'

clientContract(await mysqlWithAccounts('mariadb'))
