/** With the heartbeat thread, calls that precede a block run after it: on every network store, at 60 ms, under load. */
import { execFile } from 'node:child_process'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { SERVERS } from './network-stores.js'

/** The proxies run in this process, so the blocks need another. */
const CALLER = fileURLToPath(new URL('../../support/thread/blocked-caller.js', import.meta.url))

describe('calls before a block', { concurrency: 2 }, () => {
  for (const [kind, start] of Object.entries(SERVERS)) {
    test(kind, async (t) => {
      const { servers, stores } = await start()
      t.after(() => Promise.all(servers.map((server) => server.end())))
      for (const [name, urls] of Object.entries(stores)) {
        await t.test(name, async (each) => {
          const proxies = await Promise.all(urls.map((url) => tcpProxy({ port: portOf(url) })))
          each.after(() => Promise.all(proxies.map((proxy) => proxy.close())))
          for (const proxy of proxies) proxy.delay(30)
          const farUrls = urls.map((url, n) => withPort(url, proxies[n].port))
          await promisify(execFile)(process.execPath, [CALLER, name, ...farUrls])
        })
      }
    })
  }
})
