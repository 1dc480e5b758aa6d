/**
 * `npm run bench` compares holdfast on Redis with raw ioredis and other libraries. `npm run bench NAME [args…]` runs
 * one benchmark, and `npm run bench -- --help` lists them. Use an idle machine.
 */
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { toolchainBin } from '../test/support/host/toolchains.js'
import { menu } from './menu.js'

// Graphile Worker and pg-boss do not run on Node.js 20. The runner changes too, so that the result names the version.
if (process.argv[2] === 'job-peers' && Number.parseInt(process.versions.node, 10) < 24) {
  const { status } = spawnSync(join(toolchainBin('node24'), 'node'), process.argv.slice(1), { stdio: 'inherit' })
  process.exit(status ?? 1)
}

await menu('bench', new URL('../bench/', import.meta.url), 'redis')
