import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { availableParallelism, cpus } from 'node:os'
import { redisServer } from '../test/support/servers/redis.js'
import { CONTESTANTS } from './contestants/index.js'
import * as crash from './redis-crash.js'
import * as handoff from './redis-handoff.js'
import * as holding from './redis-holding.js'
import * as uncontended from './redis-uncontended.js'
import { redisOptions, USAGE } from './support/redis-options.js'

export const summary = `all benchmarks for one Redis server (the default): ${USAGE}`

export async function run(args: readonly string[]): Promise<void> {
  // Validate the options and install the peers before printing anything.
  const { ids, isQuick } = redisOptions(args)
  console.log(await describeMachine())
  console.log('Compare figures only within one run.')
  if (isQuick) console.log('Quick mode runs one short round as a smoke test. Its figures are not reliable.')
  console.log()
  for (const id of ids) console.log(`- ${CONTESTANTS[id].name}: ${CONTESTANTS[id].note}`)
  for (const part of [uncontended, handoff, crash, holding]) await part.run(args)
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
