/** Acquires a key, prints its fence and detach token, and exits. Arguments: the key and the store URLs. */
import { connect } from '../../../src/connect/index.js'

const [key = '', ...urls] = process.argv.slice(2)
const leases = await connect(urls.length > 1 ? urls : urls[0], { ttlMs: 30_000 })
const lease = await leases.acquire(key)
console.log(`${lease.fence} ${await lease.detach()}`)
await leases.close()
