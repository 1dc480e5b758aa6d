/** TLS in the CLI with each Redis driver and topology, through proxies that terminate TLS and record SNI. */
import assert from 'node:assert/strict'
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, type TestContext, test } from 'node:test'
import { createServer } from 'node:tls'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { MASTER, Sentinel } from '../../../lab/torture/servers/redis-sentinel.js'
import { CODE_CACHE, cliFixture } from '../../support/cli/fixture.js'
import {
  assertRan,
  assertRejected,
  certificateFor,
  forward,
  HOSTS,
  type Host,
  listen,
  runOn,
} from '../../support/cli/tls.js'
import { cliBeside } from '../../support/host/packaging.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()
const certificates = {
  localhost: certificateFor(cli.directory, 'localhost'),
  '127.0.0.1': certificateFor(cli.directory, '127.0.0.1'),
  both: certificateFor(cli.directory, ...HOSTS),
}
let primary: RedisServer
let clusterNode: RedisServer
let sentinel: Sentinel

before(async () => {
  clusterNode = await redisServer({
    args: ['--cluster-enabled', 'yes', '--cluster-port', `${await freePort()}`, '--cluster-announce-ip', '127.0.0.1'],
  })
  await clusterNode.send('CLUSTER', 'ADDSLOTSRANGE', 0, 16383)
  primary = await redisServer()
  const [port, config] = [await freePort(), join(cli.directory, 'sentinel.conf')]
  writeFileSync(config, `port ${port}\nbind 127.0.0.1\nsentinel monitor ${MASTER} 127.0.0.1 ${primary.port} 1\n`)
  sentinel = new Sentinel(port, config, undefined)
  await sentinel.start()
  await until('the sentinel knows the primary', async () => Boolean((await sentinel.master()).get('runid')))
  await until('the cluster is up', async () => `${await clusterNode.send('CLUSTER', 'INFO')}`.includes('state:ok'))
})
after(() => Promise.all([sentinel.kill(), primary.end(), clusterNode.end()]))

/** Starts one proxy for the address in the URL and one for the data node, which is announced as `nodeHost`. */
async function startProxies(t: TestContext, scheme: string, validFor: keyof typeof certificates, nodeHost: Host) {
  const { certFile, keyFile } = certificates[validFor]
  const server = scheme === 'rediss+cluster' ? clusterNode : primary
  // Both hosts have nine characters and the ports have five, so RESP lengths remain valid.
  const announce = (reply: string): string =>
    reply.replaceAll('127.0.0.1', nodeHost).replace(new RegExp(`\\b${server.port}\\b`, 'g'), `${node.port}`)
  const proxy = async (target: number) => {
    const names = new Set<unknown>()
    const tls = createServer({ cert: readFileSync(certFile), key: readFileSync(keyFile) }, (socket) => {
      names.add(socket.servername)
      forward(socket, target, announce)
    })
    return { names, port: await listen(t, (socket) => tls.emit('connection', socket)) }
  }
  const isSentinel = scheme === 'rediss+sentinel'
  const node = await proxy(server.port)
  const seed = await proxy(isSentinel ? sentinel.port : server.port)
  const url = (host: Host) => `${scheme}://${host}:${seed.port}${isSentinel ? `/${MASTER}` : ''}?ca=${certFile}`
  return { seed, node, url }
}

for (const [driver, packages] of Object.entries({ ioredis: {}, 'node-redis': { redis: 'redis' } })) {
  const main = cliBeside(join(cli.directory, driver), packages)
  test(`${driver}: tls-server-name verifies Cluster nodes that are announced by IP address`, async (t) => {
    const { node, url } = await startProxies(t, 'rediss+cluster', 'localhost', '127.0.0.1')
    assertRan(await runOn(cli, main, `${url('localhost')}&tls-server-name=localhost`))
    assert.deepEqual([...node.names], ['localhost'])
    assertRejected(await runOn(cli, main, url('localhost')), /tls-server-name=NAME/)
    assertRejected(await runOn(cli, main, `${url('localhost')}&tls-server-name=other.example`))
  })

  for (const scheme of ['rediss', 'rediss+sentinel', 'rediss+cluster']) {
    test(`${driver}, ${scheme}: a new connection reads a TLS file that was replaced`, async (t) => {
      const { url } = await startProxies(t, scheme, 'both', 'localhost')
      const ca = join(cli.directory, 'replaced.crt')
      copyFileSync(certificates.localhost.certFile, ca)
      const store = url('localhost').replace(certificates.both.certFile, ca)
      const args = ['run', '--store', store, ...'--trust-restart --wait 15s --wait-for-store k -- echo ran'.split(' ')]
      const { waitForOutput, ended } = cli.spawn(process.execPath, [CODE_CACHE, main, ...args])
      await waitForOutput(/not trusted/)
      copyFileSync(certificates.both.certFile, ca)
      assertRan(await ended)
    })

    for (const [host, otherHost] of [HOSTS, HOSTS.toReversed()]) {
      test(`${driver}, ${scheme}://${host}: each server gets its own name as SNI, but no address`, async (t) => {
        const { seed, node, url } = await startProxies(t, scheme, 'both', otherHost)
        assertRan(await runOn(cli, main, url(host)))
        assert.deepEqual([...seed.names], [host === 'localhost' && host])
        if (scheme !== 'rediss') assert.deepEqual([...node.names], [otherHost === 'localhost' && otherHost])
      })

      test(`${driver}, ${scheme}: a certificate for ${host} is rejected for ${otherHost}`, async (t) => {
        const { url } = await startProxies(t, scheme, host, otherHost)
        assertRejected(await runOn(cli, main, url(otherHost)))
        // Here only the announced node has the wrong name.
        if (scheme !== 'rediss' && host === 'localhost') assertRejected(await runOn(cli, main, url(host)))
      })
    }
  }
}
