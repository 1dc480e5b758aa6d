/** Any session can send a notification to a store's channel. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { lockOf } from '../../../src/stores/postgres/keys.js'
import { postgresFixture } from '../../support/postgres/fixture.js'

const fixture = await postgresFixture()
const idOf = (name: string) => lockOf({ namespace: 'default', name }).id

test('unexpected payloads are ignored', async (t) => {
  const lease = await fixture.leases(t, {}, {}, { application_name: 'holder' }).acquire('k')
  const pid = await fixture.number("select pid from pg_stat_activity where application_name = 'holder'")
  const unknownRequest = JSON.stringify({ what: 'future', about: idOf('k'), number: 1, replyTo: 1 })
  const payloads = ['null', '', '7', '"text"', '[]', '{', '{"answers":1}', unknownRequest]
  await fixture.server.sql(payloads.map((payload) => `notify holdfast_${pid}, '${payload}'`).join(';'))
  assert.equal((await fixture.leases(t).inspect('k'))?.state, 'held')
  await lease.renew()
  assert.ok(lease.held)
  await lease.release()
})

test('a malformed reply counts as no reply', async (t) => {
  const peer = fixture.server.client({ application_name: 'peer' })
  await peer.connect()
  t.after(() => peer.end())
  const { rows } = await peer.query('select pg_backend_pid() as pid, pg_advisory_lock($1)', [idOf('foreign')])
  await peer.query(`listen holdfast_${rows[0].pid}`)
  const leases = fixture.leases(t)
  for (const answers of [7, [null], [{ namespace: 'default', key: 'foreign', fence: 'x' }]]) {
    const replied = once(peer, 'notification', { signal: AbortSignal.timeout(30_000) }).then(([{ payload }]) => {
      const { number, replyTo } = JSON.parse(payload)
      return peer.query(`notify holdfast_${replyTo}, '${JSON.stringify({ number, answers, isLast: true })}'`)
    })
    // The store can receive the reply before the peer's statement ends, and `peer.end()` would interrupt that.
    const [status] = await Promise.all([leases.inspect('foreign'), replied])
    assert.equal(status?.label, 'peer')
  }
})
