import { failoverTests } from '../support/mysql/table-failover.js'

failoverTests('mysql8')
