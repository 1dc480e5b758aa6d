/**
 * Finds database drivers. One that is registered or installed beside holdfast takes precedence over the bundled copy.
 * The working directory is never searched: a job may run as root in a directory that other users can write to.
 */

import { loadOptionalModule, registeredModules } from '../runtime/optional-module.js'
import { missingDriverError } from '../stores/shared/missing-driver.js'
import { forAudience } from '../util/message-style.js'

export const BUNDLED_DRIVERS = ['ioredis', 'pg', 'mysql2'] as const

/**
 * A registered driver is trusted to be recent, like a client that is passed to a store. These two are exceptions,
 * because their older versions silently ignore security settings.
 */
const ASSUMED_VERSIONS: Readonly<Record<string, string>> = { pg: '8.7', mysql2: '3.0' }

export const installedVersion = (name: string): string | undefined =>
  (loadOptionalModule(`${name}/package.json`) as { version?: string } | undefined)?.version

/** Returns `undefined` if the driver is not installed or is older than the given version. */
export function installedDriver(name: string, minMajor: number, minMinor = 0): unknown {
  // The manifest of an installed copy says nothing about the registered one.
  const isUnknown = registeredModules.has(name) && !registeredModules.has(`${name}/package.json`)
  const version = isUnknown ? (ASSUMED_VERSIONS[name] ?? 'Infinity') : installedVersion(name)
  const [major = 0, minor = 0] = version?.split('.').map(Number) ?? []
  return major > minMajor || (major === minMajor && minor >= minMinor) ? loadOptionalModule(name) : undefined
}

/** Ends the advice on a file that a build left out. A tracer copies only the imported files of an external package. */
export const OR_EXTERNAL =
  "or mark holdfast as external and deploy all of its files (in Next.js, set serverExternalPackages: ['holdfast'], " +
  "outputFileTracingIncludes: { '/*': ['./node_modules/holdfast/dist/**/*'] })"

/** Ends the advice to install a driver of which holdfast has no copy. */
export const orRegister = (name: string): string =>
  forAudience({
    library:
      '; in a bundled application, import it and call ' +
      `registerDrivers({ ${/^\w+$/.test(name) ? name : `'${name}': driver`} }), ` +
      'in the heartbeat thread too if there is one',
    cli: '',
  })

/** The path is valid from `dist/src/runtime` and from each directory in `dist/bundle`. */
export function bundledDriver(name: (typeof BUNDLED_DRIVERS)[number]): unknown {
  const manifest = loadOptionalModule('../../../package.json') as { name?: string } | undefined
  // In an application's bundle, the same relative path would lead to an unrelated directory.
  const driver = manifest?.name === 'holdfast' && loadOptionalModule(`../../bundle/cli/drivers/${name}.js`)
  if (driver) return driver
  throw missingDriverError(
    registeredModules.has(name)
      ? `the store URL needs a recent version of ${name}; run "npm install ${name}@latest", and prove the version by ` +
          `passing '${name}/package.json' to registerDrivers() as well`
      : `cannot load ${name}: a bundled or traced build lacks holdfast's drivers; import ${name} and call ` +
          `registerDrivers({ ${name} }), in the heartbeat thread too if there is one, ${OR_EXTERNAL}`,
  )
}
