/** The SQLite guard with a callback that commits. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sqliteGuard } from '../../../src/fencing/index.js'
import { never } from '../../support/orms/accounts.js'
import { openDatabase } from '../../support/sqlite/database.js'
import { ACCEPT, ODD_NAME, RERUN, remedyOf } from './mysql-faults.js'

for (const commit of ['COMMIT', 'END; BEGIN'])
  for (const remedy of [RERUN, ACCEPT])
    test(`a callback sends ${commit}, and the operator follows "${remedy}"`, async () => {
      const database = openDatabase()
      const guard = sqliteGuard(database)
      const lease = { key: 'job', fence: 1n }
      for (const id of [ODD_NAME, 'another']) assert.throws(() => guard.once(lease, id, () => database.exec(commit)))
      const statement = await remedyOf(() => guard.once(lease, ODD_NAME, never), remedy)
      database.exec(statement)
      assert.equal(guard.once(lease, ODD_NAME, () => {}).ran, remedy === RERUN)
      // A second operator does the same, too late.
      database.exec(statement)
      assert.deepEqual(guard.once(lease, ODD_NAME, never), { ran: false })
      assert.throws(() => guard.once(lease, 'another', never), { code: 'ERR_ONCE_UNFINISHED' })
    })
