/** The whole suite on real clusters: of one member, with TLS and users, and of three. Skipped visibly where there is none. */
import { after, describe, it } from 'node:test'
import { conformance } from '../../../src/conformance/index.js'
import { etcdHarness } from '../../support/etcd-harness.js'
import { etcdCluster } from '../../support/servers/etcd.js'

const checks: [string, () => Promise<void>][] = []
const clusters = {
  'etcd, one member with TLS and users': await etcdCluster({ tls: true, auth: true }),
  'etcd, three members': await etcdCluster({ members: 3 }),
}
for (const [name, cluster] of Object.entries(clusters)) {
  after(() => cluster.end())
  await conformance({ ...etcdHarness(name, cluster), test: (check, run) => checks.push([check, run]) })
}
describe('conformance', { concurrency: 12 }, () => {
  for (const [name, run] of checks) it(name, run)
})
