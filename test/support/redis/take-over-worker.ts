/** Acquires a key and prints the time of the grant. Exits when stdin closes. */
import { Redis } from 'ioredis'
import { createLeases, systemEnvironment } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'

const [port, ttlMs] = process.argv.slice(2).map(Number)
const { host } = systemEnvironment()
const report = (event: string) => process.stdout.write(`${JSON.stringify({ event, at: host.now() })}\n`)

process.stdin.resume().on('end', () => process.exit(0))
const client = new Redis({ host: '127.0.0.1', port: port ?? 0, lazyConnect: true })
const leases = createLeases(redisStore(client, { maxTtlMs: ttlMs ?? 0 }), { ttlMs: ttlMs ?? 0 })
report('started')
await leases.acquire('key')
report('held')
