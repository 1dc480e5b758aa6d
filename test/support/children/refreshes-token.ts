/** Gives the token recipe 100 callers for each line on stdin. The test serves the provider and the storage. */
import assert from 'node:assert/strict'
import { createInterface } from 'node:readline'
import { connect } from '../../../src/connect/index.js'
import { example, runExample } from '../repository/manual.js'

const [url, namespace, service] = process.argv.slice(2)
const report = (event: object) => console.log(JSON.stringify(event))
const call = async (path: string) => (await fetch(`${service}/${path}`, { headers: { connection: 'close' } })).text()

const leases = await connect(url, { namespace, ttlMs: 3_000 })
const scope = {
  leases: {
    run(key, options, work) {
      report({ event: 'locking' })
      return leases.run(key, options, (lease) => {
        lease.signal.onabort = () => report({ event: 'aborted' })
        return work(lease)
      })
    },
  },
  isFresh: (token: string) => token !== 'expired',
  load: () => call('load'),
  save: (token: string) => call(`save/${token}`),
  // A signal could abort the refresh, and so lose the only valid token.
  refresh(...args: unknown[]) {
    assert.deepEqual(args, ['expired'])
    return call(`refresh/${process.pid}`)
  },
}
const recipe = example('../examples/recipes', 'Refresh a token or a cache once', 'js')
const getToken = await runExample<() => Promise<string>>(recipe, scope, 'getToken')

for await (const _ of createInterface({ input: process.stdin })) {
  const results = await Promise.all(Array.from({ length: 100 }, () => getToken().catch(({ name }) => name)))
  report({ event: 'done', results })
}
await leases.close()
