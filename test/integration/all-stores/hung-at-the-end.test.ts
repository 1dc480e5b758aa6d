/** An unresponsive server must not keep a process running after `close()`. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { isSampledStore } from '../../support/host/sample.js'
import { runChild } from '../../support/processes/child.js'
import { CAS_SERVERS } from '../../support/servers/cas.js'
import { etcdCluster } from '../../support/servers/etcd.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'

const PROCESS = new URL('../../support/children/hung-process.js', import.meta.url)
/** Long enough for a busy machine, and shorter than any server-side timeout. */
const ENDS_WITHIN_MS = 5_000

const SERVERS = [
  { url: 'redis://127.0.0.1', start: redisServer },
  { url: 'postgres://postgres@127.0.0.1/postgres', start: postgresServer },
  { url: 'mysql://root@127.0.0.1/test', start: mariadbServer },
  { url: 'etcd://127.0.0.1', start: etcdCluster },
  { url: 'zookeeper://127.0.0.1', start: zookeeperServer },
  { url: 'kubernetes://', start: CAS_SERVERS.kubernetes },
  // The driver cannot cancel a handshake, which ends at its connectTimeoutMS.
  { url: 'mongodb://', start: CAS_SERVERS.mongodb, handshakeMs: 5_000 },
  { url: 'dynamodb://', start: CAS_SERVERS.dynamodb },
]

describe('close() while requests to an unresponsive server are pending', {
  concurrency: 3,
}, () => {
  for (const { url, start, handshakeMs = 0 } of SERVERS.filter(({ url }) => isSampledStore(url))) {
    test(`${new URL(url).protocol.slice(0, -1)}: the process exits`, async () => {
      const server = await start()
      const proxy = await tcpProxy({ port: server.port })
      const at = url.endsWith('//') ? server.url(proxy.port) : Object.assign(new URL(url), { port: proxy.port }).href
      const { signal, stdout, stderr } = await runChild(PROCESS, [at], {
        onStderr: (child, text) => {
          if (text.includes('held')) {
            proxy.hole()
            child.kill('SIGUSR2')
          }
          if (text.includes('closed')) setTimeout(() => child.kill('SIGKILL'), ENDS_WITHIN_MS + handshakeMs).unref()
        },
      })
      await proxy.close()
      await server.end()
      assert.deepEqual([stdout, stderr], ['ERR_LEASE_UNAVAILABLE unknown\n', 'held\nclosed\n'])
      assert.equal(signal, null, 'it was still running')
    })
  }
})
