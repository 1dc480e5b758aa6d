/** Runs the conformance suite against a single member with TLS and authentication, and a three-member cluster. */

import { after, describe, it } from 'node:test'
import { conformance } from '../../../src/verification/conformance/index.js'
import { etcdHarness } from '../../support/etcd/harness.js'
import { IS_SAMPLE } from '../../support/host/sample.js'
import { etcdCluster } from '../../support/servers/etcd.js'

const checks: [string, () => Promise<void>][] = []
const SETUPS = [
  ['etcd, three members', { members: 3 }],
  ['etcd, one member with TLS and users', { tls: true, auth: true }],
] as const
for (const [name, options] of SETUPS.slice(0, IS_SAMPLE ? 1 : undefined)) {
  const cluster = await etcdCluster(options)
  after(() => cluster.end())
  await conformance({ ...etcdHarness(name, cluster), test: (check, run) => checks.push([check, run]) })
}
describe('conformance', { concurrency: 16 }, () => {
  for (const [name, run] of checks) it(name, run)
})
