/**
 * Finds database drivers. One that is installed beside holdfast takes precedence over the bundled copy. The working
 * directory is never searched: a job may run as root in a directory that other users can write to.
 */
import { StoreError } from '../errors.js'
import { loadOptionalModule } from '../runtime/optional-module.js'

export const BUNDLED_DRIVERS = ['ioredis', 'pg', 'mysql2'] as const

export const installedVersion = (name: string): string | undefined =>
  (loadOptionalModule(`${name}/package.json`) as { version?: string } | undefined)?.version

/** Returns `undefined` if the driver is not installed or is older than the given version. */
export function installedDriver(name: string, minMajor: number, minMinor = 0): unknown {
  const [major = 0, minor = 0] = installedVersion(name)?.split('.').map(Number) ?? []
  return major > minMajor || (major === minMajor && minor >= minMinor) ? loadOptionalModule(name) : undefined
}

/** The path is valid from `dist/src/runtime`, `dist/cjs/runtime` and both directories in `dist/bundle`. */
export function bundledDriver(name: (typeof BUNDLED_DRIVERS)[number]): unknown {
  const manifest = loadOptionalModule('../../../package.json') as { name?: string } | undefined
  // In an application's bundle, the same relative path would lead to an unrelated directory.
  const driver = manifest?.name === 'holdfast' && loadOptionalModule(`../../bundle/cli/drivers/${name}.js`)
  if (driver) return driver
  throw new StoreError(
    `cannot load ${name}: bundling holdfast does not include its drivers; ` +
      `mark holdfast as external, or run "npm install ${name}@latest" beside the bundle`,
    'none',
  )
}
