/** Finds `pg`, and passes the application's `pg.defaults` to a thread, which has its own copy of the driver. */
import type { InheritedSetting } from './adapter.js'
import { bundledDriver, installedDriver } from './drivers.js'
import { InputError } from './input-error.js'
import { TLS_FILES } from './postgres-tls.js'
import { driverParameters, type PostgresDescription } from './postgres-url.js'
import { lockKindOf } from './sql-parameters.js'
import { TLS_DEFAULTS, tlsDefaultsIf } from './tls-defaults.js'

type Values = Record<string, unknown>
type Driver = { readonly defaults?: Values } | undefined

/** The defaults that decide where pg connects, as whom and how securely. */
const NAMES = ['host', 'port', 'user', 'password', 'database', 'options', 'ssl', 'sslnegotiation']
const TLS_MODES = /^(?:prefer|require|verify-ca|verify-full|no-verify)$/

function minMinorOf(description: PostgresDescription): number {
  const query = driverParameters(description)
  // Older versions silently ignore these parameters, and before 8.7 an idle pool keeps the process alive.
  const needsRecent = ['channel_binding', 'uselibpqcompat'].some((name) => query.has(name))
  return needsRecent ? 23 : lockKindOf(description.parameters) === 'table' ? 7 : 0
}

export const pgFor = (description: PostgresDescription): unknown =>
  installedDriver('pg', 8, minMinorOf(description)) ?? bundledDriver('pg')

export function postgresSettings(description: PostgresDescription): InheritedSetting[] {
  const minMinor = minMinorOf(description)
  // The application cannot reach the bundled driver.
  const defaults = (installedDriver('pg', 8, minMinor) as Driver)?.defaults ?? {}
  const driverDefaults: InheritedSetting<Copy> = {
    id: `pg 8.${minMinor}`,
    parts: () => [...NAMES.map((name) => defaults[name]), ...partsOfSsl(defaults.ssl)],
    copy: () => copyOf(defaults),
    adopt: (copy) => adopt((pgFor(description) as Driver)?.defaults ?? {}, copy),
  }
  const query = driverParameters(description)
  const isOn = TLS_FILES.some((name) => query.get(name)) || query.get('sslnegotiation') === 'direct'
  const mode = isOn ? 'require' : query.get('sslmode') || query.get('ssl')
  if (mode) return [driverDefaults, ...tlsDefaultsIf(mode !== 'disable' && mode !== '0')]
  const usesTls = ({ PGSSLMODE = '' } = process.env) =>
    TLS_MODES.test(PGSSLMODE) || (PGSSLMODE !== 'disable' && defaults.ssl)
  const id = `tls of ${driverDefaults.id}`
  return [driverDefaults, { ...TLS_DEFAULTS, id, parts: () => (usesTls() ? TLS_DEFAULTS.parts() : []) }]
}

/** pg hides the client's key from enumeration. */
const wholeSsl = (ssl: object): object => ('key' in ssl ? { ...ssl, key: ssl.key } : { ...ssl })

/** An application may renew a certificate in place. */
const partsOfSsl = (ssl: unknown): unknown[] => (ssl && typeof ssl === 'object' ? Object.values(wholeSsl(ssl)) : [])

interface Copy {
  /** The defaults that the application has changed. */
  readonly values: Values
  /** Those that a message cannot carry, such as a function. */
  readonly refused: readonly string[]
}

function copyOf(defaults: Values): Copy {
  const user = defaults.user && process.env[process.platform === 'win32' ? 'USERNAME' : 'USER']
  const builtIn: Values = { host: 'localhost', port: 5_432, user }
  const [values, refused]: [Values, string[]] = [{}, []]
  for (const name of NAMES) {
    const value = defaults[name]
    if (!value || value === builtIn[name]) continue
    try {
      values[name] = structuredClone(typeof value === 'object' ? wholeSsl(value) : value)
    } catch {
      refused.push(name)
    }
  }
  return { values, refused }
}

/** The thread's defaults before the first adoption. A `workerFile` may have set some. */
const ownDefaults = new WeakMap<Values, Values>()

function adopt(defaults: Values, { values, refused }: Copy): void {
  const own = ownDefaults.getOrInsertComputed(defaults, () => ({ ...defaults }))
  for (const name of NAMES) {
    const refuse = () => {
      throw new InputError(
        `pg.defaults.${name} cannot be copied to a thread, because it contains a function or a native object; ` +
          'give that setting in the URL, or set it in a workerFile too',
      )
    }
    // pg reads a default only if neither the URL nor a variable has the setting.
    const isRefused = refused.includes(name) && !(own[name] instanceof Object)
    const value = isRefused ? refuse : (values[name] ?? own[name])
    // It calls a password function only if the server asks for a password.
    const isRead = isRefused && name !== 'password'
    const property = isRead ? { get: refuse } : { value, writable: true }
    Object.defineProperty(defaults, name, { ...property, configurable: true, enumerable: !isRead })
  }
}
