import { postgresWithAccounts } from '../../support/orms/databases.js'
import { earlyCommitTests } from './early-commits.js'

earlyCommitTests(await postgresWithAccounts('PostgreSQL'))
