/** The CLI against a real etcd member with TLS and authentication. */
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { cliFixture, ONE_LINE } from '../../support/cli/fixture.js'
import { exerciseCommands, exerciseDetachedLease } from '../../support/cli/store-scenarios.js'
import { etcdCluster } from '../../support/servers/etcd.js'

const cli = cliFixture()
const cluster = await etcdCluster({ tls: true, auth: true })
after(() => cluster.end())
const store = cluster.cliUrl
const env = { HOLDFAST_STORE: store }

describe('etcds://', () => {
  test('run, ls, show, revoke and doctor', async () => {
    const doctor = await exerciseCommands(cli, env)
    const status = await cluster.ctl('endpoint', 'status', '-w', 'json')
    const { version } = JSON.parse(status)[0].Status
    // This release shows its status only to root.
    if (version === '3.5.30') return assert.match(doctor, /the version and alarms were not checked/)
    assert.match(doctor, new RegExp(`^etcd at localhost:\\d+, version ${version}`))
    assert.match(doctor, /fixed in 3\.(?:4\.42|5\.28)/, 'the Debian release has known bugs')
  })

  test('acquire, renew and release', () => exerciseDetachedLease(cli, env))

  test('renew fails if it cannot provide a longer TTL', async () => {
    const { owner } = JSON.parse((await cli.run(['acquire', '--json', '--ttl', '30s', 'fixed'], { env })).stdout)
    const { code, stderr } = await cli.run(['renew', '--ttl', '5m', 'fixed'], {
      env: { ...env, HOLDFAST_OWNER: owner },
    })
    assert.equal(code, 64, stderr)
    assert.match(stderr, /renewed the lease for only 30s/)
  })

  test('reports errors in one line without the password', async () => {
    for (const [url, code, expected] of [
      [store.replace(/:[^:@/]*@/, ':secret@'), 69, /authentication failed/],
      [store.replace(/\?.*$/, ''), 69, /certificate is not trusted/],
      [store.replace(/^etcds/, 'etcd').replace(/\?.*$/, ''), 69, /requires TLS/],
      [`${store}&cert=/none`, 64, /requires both/],
    ] as const) {
      const { code: got, stderr } = await cli.run(['run', '--store', url, 'k', '--', 'true'])
      assert.equal(got, code, stderr)
      assert.match(stderr, ONE_LINE)
      assert.match(stderr, expected)
      assert.doesNotMatch(stderr, /secret|pass word|pass%20word/)
    }
  })
})
