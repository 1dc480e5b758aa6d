/**
 * Finds database drivers. One that is installed beside holdfast takes precedence over the bundled copy. The working
 * directory is never searched: a job may run as root in a directory that other users can write to.
 */
import { createRequire } from 'node:module'
import { loadOptionalModule } from '../runtime/optional-module.js'

export const BUNDLED_DRIVERS = ['ioredis', 'pg', 'mysql2'] as const

/** Returns `undefined` if the driver is not installed or is older than the given version. */
export function installedDriver(name: string, minMajor: number, minMinor = 0): unknown {
  const manifest = loadOptionalModule(`${name}/package.json`) as { version?: string } | undefined
  const [major = 0, minor = 0] = manifest?.version?.split('.').map(Number) ?? []
  return major > minMajor || (major === minMajor && minor >= minMinor) ? loadOptionalModule(name) : undefined
}

/** The path is relative to the CLI bundle; see `scripts/bundle.ts`. */
export function bundledDriver(name: (typeof BUNDLED_DRIVERS)[number]): unknown {
  return createRequire(import.meta.url)(`./drivers/${name}.js`)
}
