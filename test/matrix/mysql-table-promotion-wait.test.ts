import { mysqlWaitTests } from '../support/checks/table-promotion-wait.js'

for (const flavor of ['mysql8', 'mysql9'] as const) mysqlWaitTests(flavor)
