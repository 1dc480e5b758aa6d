/** The table store on MySQL 8.4, in an application that has a database for each tenant. */
import { after } from 'node:test'
import { switchedDatabaseTests } from '../support/mysql/switched-databases.js'
import { TableFixture } from '../support/mysql/table-fixture.js'

const fixture = await TableFixture.start('mysql8')
after(() => fixture.end())

switchedDatabaseTests(fixture)
