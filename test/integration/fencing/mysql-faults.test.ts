import { mysqlWithAccounts } from '../../support/orms/databases.js'
import { mysqlFaultTests } from './mysql-faults.js'

mysqlFaultTests(await mysqlWithAccounts('mariadb'))
