/** Runs the conformance suite against a single member with TLS and authentication, and a three-member cluster. */
import { after, describe, it } from 'node:test'
import { conformance } from '../../../src/conformance/index.js'
import { etcdHarness } from '../../support/etcd/harness.js'
import { etcdCluster } from '../../support/servers/etcd.js'

const checks: [string, () => Promise<void>][] = []
const [single, three] = await Promise.all([etcdCluster({ tls: true, auth: true }), etcdCluster({ members: 3 })])
const clusters = { 'etcd, one member with TLS and users': single, 'etcd, three members': three }
for (const [name, cluster] of Object.entries(clusters)) {
  after(() => cluster.end())
  await conformance({ ...etcdHarness(name, cluster), test: (check, run) => checks.push([check, run]) })
}
describe('conformance', { concurrency: 16 }, () => {
  for (const [name, run] of checks) it(name, run)
})
