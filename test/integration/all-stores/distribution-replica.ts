/** Runs the guide's example of sockets. It takes the store's URL, the mock's port and the number of tenants. */
import net from 'node:net'
import { connect } from '../../../src/connect/index.js'
import { edited, example, runExample } from '../../support/repository/manual.js'

const [url, port, tenants] = process.argv.slice(2)
const leases = await connect(url, { onWarning() {} })
const listTenantIds = async () => Array.from({ length: Number(tenants) }, (_, index) => `t${index}`)
const code = edited(example('guides/spreading-keys', 'A socket for each tenant', 'ts'), /WATCH/, `${process.pid}`)
await runExample(code, { leases, net, listTenantIds, host: '127.0.0.1', port: Number(port), onData() {} })
process.on('SIGTERM', () => leases.close({ drainMs: 15_000 }).finally(() => process.exit()))
process.on('disconnect', () => process.exit()).send('ready')
