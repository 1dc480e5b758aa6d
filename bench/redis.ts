import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { availableParallelism, cpus } from 'node:os'
import { fileURLToPath } from 'node:url'
import { redisServer } from '../test/support/servers/redis.js'
import { CONTESTANTS } from './contestants/index.js'
import * as cluster from './redis-cluster.js'
import * as handoff from './redis-handoff.js'
import * as holding from './redis-holding.js'
import * as quorum from './redis-quorum.js'
import * as uncontended from './redis-uncontended.js'
import { onlyAmong, redisOptions, USAGE } from './support/redis-options.js'
import { printTargets } from './support/targets.js'

export const summary = `the main Redis figures and their targets, in about six minutes (the default): ${USAGE}`

export async function run(args: readonly string[]): Promise<void> {
  // Validate the options and install the peers before printing anything.
  const options = redisOptions(args)
  const { ids, isQuick, chart = fileURLToPath(new URL('throughput.svg', import.meta.url)) } = options
  console.log(await describeMachine())
  console.log('Compare figures only within one run.')
  if (isQuick) console.log('Quick mode runs one short round as a smoke test. Its figures are not reliable.')
  console.log()
  for (const id of ids) console.log(`- ${CONTESTANTS[id].name}: ${CONTESTANTS[id].note}`)
  const pair = onlyAmong(options, 'raw', 'holdfast')
  await uncontended.measure({ ...options, ids: ids.filter((id) => id !== 'raw-queue'), chart })
  await quorum.measure({ ...pair, inFlight: [256], waiters: [] }, 3)
  // A Cluster directs its clients past a relay, and the cost of holding does not depend on the round trip.
  const isLoopback = !options.roundTripMs
  if (isLoopback)
    await cluster.measure({ ...pair, inFlight: [256, 2_048], rounds: options.rounds ?? (isQuick ? 1 : 3) })
  for (const count of options.waiters) {
    const peers = count <= 8 ? (['redlock-5', 'redis-semaphore'] as const) : []
    await handoff.measure({ ...onlyAmong(options, 'raw-queue', 'holdfast', ...peers), waiters: [count] })
  }
  if (isLoopback) await holding.measure(pair)
  printTargets()
}

async function describeMachine(): Promise<string> {
  const server = await redisServer()
  const redis = /^redis_version:(\S+)/m.exec(`${await server.send('INFO', 'server')}`)?.[1]
  await server.end()
  const manifest = createRequire(import.meta.url).resolve('ioredis/package.json')
  const { version } = JSON.parse(readFileSync(manifest, 'utf8')) as { version: string }
  const cores = `${availableParallelism()} cores (${cpus()[0]?.model.trim()}) shared by server and clients`
  const today = new Date().toISOString().slice(0, 10)
  return `${today}: ${cores}, ${process.platform}, Node ${process.versions.node}, Redis ${redis}, ioredis ${version}.`
}
