import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

const directory = fileURLToPath(new URL('../../../bench/peers', import.meta.url))
const manifest = join(directory, 'package.json')
const fromPeers = createRequire(manifest)

const { dependencies } = JSON.parse(readFileSync(manifest, 'utf8')) as { dependencies: Record<string, string> }

/** Loads a peer library. The caller supplies the type, so that the benchmarks compile without the peers. */
export const load = <T>(name: string): T => fromPeers(name) as T

/** Installs the peer libraries if any is missing. Neither holdfast nor its tests depend on them. */
export function installPeers(): void {
  if (Object.keys(dependencies).every((name) => existsSync(join(directory, 'node_modules', name)))) return
  const args = ['ci', '--prefix', directory, '--no-audit', '--no-fund']
  console.error('installing the libraries to compare with: npm ci --prefix bench/peers')
  const { status } = spawnSync('npm', args, { stdio: ['ignore', 2, 2] })
  if (status !== 0)
    throw new Error(`npm ${args.join(' ')} exited with ${status}; skip the peers with --only raw,holdfast`)
}

/** Returns a peer's pinned version, without an alias prefix such as `npm:redlock@`. */
export const versionOf = (name: string): string => dependencies[name]?.replace(/^npm:.*@/, '') ?? ''
