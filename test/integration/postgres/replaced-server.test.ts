/** An empty server takes the place of one that was promoted, as in "Restoring a backup". */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import pg from 'pg'
import { createLeases } from '../../../src/index.js'
import { postgresStore, postgresTableStore } from '../../../src/stores/postgres.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { postgresServer, postgresStandby } from '../../support/servers/postgres.js'

const empty = await postgresServer()
const promoted = await postgresStandby(empty)
after(() => Promise.all([empty.end(), promoted.end()]))
await promoted.promote()

const STORES = {
  'session locks': (Client) => postgresStore(() => new Client(), { trustRestart: true }),
  table(Client, pools) {
    pools.push(new pg.Pool({ Client }).on('error', () => {}))
    return postgresTableStore(pools.at(-1), { schema: 'tables', trustRestart: true })
  },
}

for (const [name, open] of Object.entries(STORES))
  test(`${name}, 60 ms away: a running process warns of lower tokens, and a floor corrects them`, async (t) => {
    const proxies = await Promise.all([promoted, empty].map(({ port }) => tcpProxy({ port })))
    for (const proxy of proxies) proxy.delay(30)
    class Client extends pg.Client {
      constructor() {
        super({ host: '127.0.0.1', port: proxies[0].port, user: 'postgres' })
      }
    }
    const [warnings, pools] = [[], []]
    const onWarning = ({ code, message }) => code === 'HOLDFAST_FENCE_WENT_BACK' && warnings.push(message)
    let leases = createLeases(open(Client, pools), { onWarning })
    t.after(async () => {
      await leases.close()
      for (const pool of pools) await pool.end()
      for (const proxy of proxies) await proxy.close()
    })
    const next = () => leases.run('k', { waitMs: 60_000 }, ({ fence }) => fence)

    await Promise.all(Array.from({ length: 8 }, () => next()))
    const highest = await next()
    assert.deepEqual(warnings, [])

    await proxies.shift().close()
    for (let i = 0; i < 2; i++) assert.ok((await next()) < highest)
    assert.equal(warnings.length, 1)
    assert.match(warnings[0], new RegExp(`"k".*reached ${highest}.*fenceFloor`))

    await leases.close()
    leases = createLeases(open(Client, pools), { onWarning, fenceFloor: highest + 1n })
    const restored = await next()
    assert.ok(restored > highest && (await next()) > restored)
    assert.equal(warnings.length, 1)
  })
