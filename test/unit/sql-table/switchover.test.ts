/** When a read-only refusal closes the idle connections of a pool. Virtual time stands still throughout. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { StoreUnsafeError } from '../../../src/errors.js'
import { markWrongServer } from '../../../src/stores/sql-table/dialect.js'
import { Connections } from '../../../src/stores/sql-table/pool/connections.js'
import { hadStaleConnection } from '../../../src/util/stale-connection.js'

const connectionsOf = (pool?: object) => new Connections({ client: { pool }, dialect() {} }, virtualEnvironment(1))
const REFUSED = { run: () => Promise.reject(markWrongServer(new StoreUnsafeError('read-only'))) }

test('a second refusal closes the idle connections again only if a lease was granted in between', async () => {
  let idle = 0
  const checkOut = async () => {
    idle--
    return { id: {}, query: async () => [], release: () => idle++, discard() {} }
  }
  const connections = connectionsOf({ size: 10, idleCount: () => idle, isFull: () => false, checkOut })
  const idleAfterRefusal = async () => {
    idle = 4
    await assert.rejects(connections.run(REFUSED), hadStaleConnection)
    return idle
  }
  assert.deepEqual([await idleAfterRefusal(), await idleAfterRefusal()], [0, 3])
  connections.onGrant()
  assert.deepEqual([await idleAfterRefusal(), await idleAfterRefusal()], [0, 3])
})

test('a client that lends no connections is not asked again, because the store cannot close them', async () => {
  await assert.rejects(connectionsOf().run(REFUSED), (error) => !hadStaleConnection(error))
})
