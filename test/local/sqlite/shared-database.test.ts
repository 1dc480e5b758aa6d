/** A lease file that the application opens with the store's driver. `matrix/sqlite-copies` tests two drivers. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { connect } from 'holdfast/connect'
import { isolatedTest } from '../../support/cli/fixture.js'
import { count, openRaw } from '../../support/sqlite/raw.js'

for (const heartbeat of ['event-loop', 'thread'] as const)
  for (const mode of ['WAL', 'DELETE'])
    isolatedTest(`one driver causes no warning or refusal (${mode}, heartbeat: ${heartbeat})`, async (cli) => {
      const path = join(cli.directory, 'app.db')
      const database = openRaw(path)
      database.exec(`PRAGMA journal_mode = ${mode}`)
      database.exec('CREATE TABLE orders (id INTEGER)')
      const codes: string[] = []
      const leases = await connect(`sqlite:${path}`, { heartbeat, onWarning: ({ code }) => void codes.push(code) })
      await leases.check()
      for (const key of ['a', 'b']) await leases.run(key, () => void database.exec('INSERT INTO orders VALUES (1)'))
      await leases.close()
      database.close()
      assert.deepEqual([count(path, 'orders'), codes], [2, []])
    })
