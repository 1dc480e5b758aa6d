import { loadOptionalModule } from '../../runtime/optional-module.js'
import { forAudience } from '../../util/message-style.js'
import { missingDriverError } from '../shared/missing-driver.js'
import { type ConnectionClass, createDriver, type Driver } from './driver.js'
import { loadPrebuiltDriver } from './prebuilt-driver.js'

const noDriver = (): string =>
  'cannot load a SQLite driver: use Node.js 22.13 or later, reinstall holdfast with its optional dependencies, ' +
  'or run "npm install better-sqlite3" (with --global if holdfast is global). ' +
  forAudience({
    library:
      'Bundling does not include the driver: install it beside the bundle ' +
      "(in Next.js, set serverExternalPackages: ['holdfast'], " +
      "outputFileTracingIncludes: { '/*': ['./node_modules/holdfast/dist/**/*', " +
      "'./node_modules/{@photostructure/sqlite,node-gyp-build}/**/*'] })",
    cli: 'To use a server instead, pass its URL with --store, or set HOLDFAST_STORE',
  })

/** Loads `node:sqlite` if Node.js has it, and otherwise an installed driver. */
export async function loadDriver(): Promise<Driver> {
  let Connection: ConnectionClass | undefined
  let isBuiltIn: boolean
  try {
    const builtIn = loadBuiltIn()
    isBuiltIn = builtIn !== null
    Connection = builtIn ?? loadInstalled()
  } catch (cause) {
    throw missingDriverError(noDriver(), { cause })
  }
  if (!Connection) throw missingDriverError(noDriver())
  return Object.assign(createDriver(Connection), { isBuiltIn })
}

/**
 * The application's better-sqlite3 comes first. POSIX locks belong to the process, so two copies of SQLite that open
 * the same file in one process would release each other's locks.
 */
function loadInstalled(): ConnectionClass | undefined {
  return (loadOptionalModule('better-sqlite3') as ConnectionClass | undefined) ?? loadPrebuiltDriver()
}

/** Loads `node:sqlite` without its ExperimentalWarning, on which the user could not act. */
function loadBuiltIn(): ConnectionClass | null {
  if (typeof process.getBuiltinModule !== 'function') return null
  const { emitWarning } = process
  process.emitWarning = (warning: string | Error, ...rest: unknown[]) => {
    if (String(warning).includes('SQLite is an experimental feature')) return
    Reflect.apply(emitWarning, process, [warning, ...rest])
  }
  try {
    const module = process.getBuiltinModule('node:sqlite') as { DatabaseSync: ConnectionClass } | undefined
    return module?.DatabaseSync ?? null
  } finally {
    process.emitWarning = emitWarning
  }
}
