import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { hasPinnedPackages } from '../../test/support/host/toolchains.js'

/** The libraries of a locked package in `path`. Neither holdfast nor its tests depend on them. */
export function peersIn(path: string) {
  const directory = fileURLToPath(new URL(`../../../${path}`, import.meta.url))
  const manifest = join(directory, 'package.json')
  const fromPeers = createRequire(manifest)
  const { dependencies } = JSON.parse(readFileSync(manifest, 'utf8')) as { dependencies: Record<string, string> }
  return {
    /** Loads a peer library. The caller supplies the type, so that the benchmarks compile without the peers. */
    load: <T>(name: string): T => fromPeers(name) as T,

    /** Returns the path of a file that a peer exports. */
    pathOf: (name: string): string => fromPeers.resolve(name),

    /** Installs the peer libraries if any is missing or outdated. */
    installPeers(): void {
      if (hasPinnedPackages(directory)) return
      const args = ['ci', '--prefix', directory, '--no-audit', '--no-fund']
      console.error(`installing the libraries to compare with: npm ci --prefix ${path}`)
      const { status } = spawnSync('npm', args, { stdio: ['ignore', 2, 2] })
      if (status !== 0) throw new Error(`npm ${args.join(' ')} exited with ${status}; leave out the peers with --only`)
    },

    /** Returns a peer's pinned version, without an alias prefix such as `npm:redlock@`. */
    versionOf: (name: string): string => dependencies[name]?.replace(/^npm:.*@/, '') ?? '',
  }
}

export const { load, pathOf, installPeers, versionOf } = peersIn('bench/peers')
