/** Runs the conformance suite against a standalone server. */
import { after, describe, it } from 'node:test'
import { conformance } from '../../../src/verification/conformance/index.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { zookeeperHarness } from '../../support/zookeeper/harness.js'

const server = await zookeeperServer({ settings: ['maxSessionTimeout=30000'] })
after(() => server.end())
const checks: [string, () => Promise<void>][] = []
const harness = zookeeperHarness('ZooKeeper', server, { servers: server.address, sessionTimeoutMs: 30_000 })
await conformance({ ...harness, ttlMs: 3_000, slackMs: 1_000, test: (name, run) => checks.push([name, run]) })
describe('conformance', { concurrency: 12 }, () => {
  for (const [name, run] of checks) it(name, run)
})
