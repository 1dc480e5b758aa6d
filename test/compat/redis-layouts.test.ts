/** The client record beside 0.9.5. This process must have no other Redis store open, which would exempt it. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { volatileServers } from '../support/redis/quorum.js'
import { until } from '../support/waiting/until.js'
import { current, releasesSince, type Version } from './versions.js'

const servers = await volatileServers(3)
after(() => Promise.all(servers.map((server) => server.end())))
const release = releasesSince('0.9.5')[0]

for (const layout of ['quorum', 'hash-tag']) {
  test(`${layout}: an entry of 0.9.5 causes only a warning, and 0.9.5 keeps the namespaces of others`, async (t) => {
    const urls = servers.map(({ port }) => `redis://127.0.0.1:${port}?trust-restart=yes&prefix=${layout}`)
    const record = async () => `${await servers[0].send('GET', `${layout}:clients`)}`
    const use = async (version: Version, target: string | string[]) => {
      const warnings: string[] = []
      const before = await record()
      const { connect } = await version.load('./connect')
      const leases = await connect(target, { ttlMs: 30_000, onWarning: ({ code }) => void warnings.push(code) })
      t.after(() => leases.close())
      await leases.run('k', { waitMs: 0 }, () => until('it is recorded', async () => (await record()) !== before))
      await leases.close()
      return warnings
    }
    await use(release, urls[0])
    const warnings = await use(current, layout === 'quorum' ? urls : `${urls[0]}&hash-tag=yes`)
    assert.deepEqual(warnings, ['HOLDFAST_CONFIG_MISMATCH'])
    await use(release, urls[0])
    await assert.rejects(use(current, urls[0]), { code: 'ERR_LEASE_NOT_READY' })
  })
}
