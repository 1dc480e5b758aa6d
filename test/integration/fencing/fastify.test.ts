/** Older versions of Fastify go on to the handler if the client disconnects before a hook's reply is out. */
import assert from 'node:assert/strict'
import { EventEmitter, once } from 'node:events'
import { request } from 'node:http'
import { createRequire } from 'node:module'
import { test } from 'node:test'
import { fencedFetch, httpGuard, sqliteGuard } from '../../../src/fencing/index.js'
import { StaleFenceError } from '../../../src/index.js'
import { consumerTool } from '../../support/host/packaging.js'
import { openDatabase } from '../../support/sqlite/database.js'
import { settle } from '../../support/waiting/settle.js'

const load = createRequire(consumerTool('fastify-4'))

for (const version of ['fastify-4', 'fastify-5.8', 'fastify'])
  for (const hook of ['onRequest', 'preHandler'])
    test(`${version}, ${hook}: a stale request that is aborted during its check is not handled`, async (t) => {
      const [app, events, keeper] = [
        load(version)({ forceCloseConnections: true }),
        new EventEmitter(),
        sqliteGuard(openDatabase()),
      ]
      t.after(() => app.close())
      let duringCheck = async () => {}
      const handled = []
      const guard = httpGuard(
        { advance: (lease) => duringCheck().then(() => keeper.advance(lease)) },
        { fencedReads: false },
      )
      app.addHook(hook, guard.fastify)
      app.addHook('onSend', () => settle().then(() => void events.emit('replied')))
      app.put('/', async (incoming) => String(handled.push(incoming.headers['fencing-token'])))
      const url = await app.listen({ host: '127.0.0.1', port: 0 })
      const put = (fence) => fencedFetch({ key: 'job', fence })(url, { method: 'PUT' })
      await put(2n)
      await assert.rejects(put(1n), StaleFenceError)

      const closed = once(app.server, 'request').then(([, response]) => once(response, 'close'))
      const stale = request(url, { method: 'PUT', headers: { 'fencing-token': '1; key=job' } })
      duringCheck = () => stale.destroy() && closed
      stale.on('error', () => {}).end()
      await once(events, 'replied')
      await put(3n)
      assert.deepEqual(handled, ['2; key=job', '3; key=job'])
    })
