/** The defaults of `node:tls`, which the application's flags and calls change only for its own thread. */
import type { InheritedSetting } from './adapter.js'

const PROPERTIES = ['DEFAULT_MIN_VERSION', 'DEFAULT_MAX_VERSION', 'DEFAULT_CIPHERS', 'DEFAULT_ECDH_CURVE'] as const

interface TlsDefaults {
  readonly properties: readonly unknown[]
  /** Absent until the application trusts other authorities than every thread does. A `workerFile` may set its own. */
  readonly certificates: string[] | undefined
}

const tls = () => process.getBuiltinModule('node:tls')
const properties = () => PROPERTIES.map((name) => tls()[name])
const trusts = (certificates: readonly string[]): boolean => listOf('default').join() === certificates.join()

function listOf(type: 'default' | 'bundled' | 'extra'): string[] {
  try {
    return tls().getCACertificates(type)
  } catch (error) {
    // Without `--allow-sys`, Deno lets the application neither read nor change the certificates.
    if ((error as Error).name === 'NotCapable') return []
    throw error
  }
}

let hasOwnCertificates = false

/** The first reading of the certificates is slow, so a store must name this setting only if it uses TLS. */
export const TLS_DEFAULTS: InheritedSetting<TlsDefaults> = {
  id: 'tls',
  parts: () => [listOf('default'), ...properties()],
  copy() {
    hasOwnCertificates ||= !trusts([...listOf('bundled'), ...listOf('extra')])
    const certificates = hasOwnCertificates ? listOf('default') : undefined
    return { properties: properties(), certificates }
  },
  adopt({ properties, certificates }) {
    for (const [index, name] of PROPERTIES.entries())
      if (tls()[name] !== properties[index]) Reflect.set(tls(), name, properties[index])
    // With `--use-openssl-ca`, the list is incomplete, but the same on every thread.
    if (certificates && !trusts(certificates)) tls().setDefaultCACertificates(certificates)
  },
}

export const tlsDefaultsIf = (usesTls: unknown): InheritedSetting[] => (usesTls ? [TLS_DEFAULTS] : [])
