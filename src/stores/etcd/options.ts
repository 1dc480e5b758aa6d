/** Options and traits of the etcd store. */

import type { ConnectionOptions } from 'node:tls'
import { type Environment, systemEnvironment } from '../../runtime/environment.js'
import type { StoreTraits, TtlAdvice } from '../../store.js'
import type { Address } from '../../util/address.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import * as check from '../../util/validate.js'
import { EXPIRING_TRAITS } from '../shared/options.js'

/** Options for `etcdStore`. */
export interface EtcdOptions {
  /**
   * One or more members of the cluster, as `'http://host:2379'`, or `'https://host:2379'` for TLS. If a member does not
   * respond, the store tries the next.
   */
  readonly endpoints: string | readonly string[]
  /** Options for `tls.connect`, such as `ca`, `cert`, `key` and `servername`. Requires `https://` endpoints. */
  readonly tls?: ConnectionOptions
  /**
   * Credentials, if authentication is enabled. The user needs read and write permission on the key prefix.
   *
   * To restrict the user to one of holdfast's namespaces, grant it only `holdfast/NAMESPACE/`.
   */
  readonly auth?: { readonly username: string; readonly password: string }
  /**
   * Prefix of all keys, up to 64 bytes. Stores with different prefixes are independent. Default: `'holdfast'`.
   *
   * Give all clients the same prefix. Two clients with different prefixes can hold the same key at once.
   */
  readonly prefix?: string
  /** Clock and randomness. Default: the system's. */
  readonly environment?: Environment
}

export interface Servers {
  readonly addresses: readonly Address[]
  readonly tls: ConnectionOptions | null
  readonly auth: { readonly username: string; readonly password: string } | null
}

export interface Settings {
  readonly servers: Servers
  readonly prefix: string
  readonly environment: Environment
}

const OPTION_NAMES = ['endpoints', 'tls', 'auth', 'prefix', 'environment']
const DEFAULT_PORT = 2_379

/** Validates the options and applies defaults. */
export function resolveOptions(options: AllowUndefined<EtcdOptions>): Settings {
  check.knownOptions('etcdStore', options, OPTION_NAMES)
  const { endpoints, tls, auth, prefix = 'holdfast', environment = systemEnvironment() } = options
  if (options.environment !== undefined) check.environment('environment', environment)
  const urls = (typeof endpoints === 'string' ? [endpoints] : endpoints) as unknown
  if (!Array.isArray(urls) || urls.length === 0) {
    const got = Array.isArray(endpoints) ? 'an empty array' : check.describeValue(endpoints)
    throw new TypeError(`endpoints must be one or more URLs such as 'http://localhost:2379', but got ${got}`)
  }
  const parsed = urls.map(parseEndpoint)
  const isSecure = parsed.some((each) => each.isSecure)
  if (parsed.some((each) => each.isSecure !== isSecure))
    throw new TypeError('endpoints must all begin with https://, or all with http://')
  if (tls !== undefined && (typeof tls !== 'object' || tls === null))
    throw new TypeError(`tls must be an object with options of tls.connect, but got ${check.describeValue(tls)}`)
  if (tls !== undefined && !isSecure) throw new TypeError('the tls option requires endpoints that begin with https://')
  if (auth !== undefined && !(typeof auth?.username === 'string' && typeof auth.password === 'string'))
    throw new TypeError('auth must be an object with username and password')
  check.text('prefix', prefix, 64)
  return {
    servers: {
      addresses: parsed.map(({ address }) => address),
      tls: isSecure ? (tls ?? {}) : null,
      auth: auth ?? null,
    },
    prefix,
    environment,
  }
}

function parseEndpoint(text: unknown): { address: Address; isSecure: boolean } {
  const url = typeof text === 'string' && URL.canParse(text) ? new URL(text) : null
  const isHttp = url && /^https?:$/.test(url.protocol) && url.hostname !== ''
  if (isHttp && `${url.username}${url.password}` !== '')
    throw new TypeError('an endpoint must not contain credentials; pass them as auth: { username, password }')
  if (!isHttp || url.pathname !== '/' || url.search !== '') {
    const got = check.describeValue(url ? `${url.protocol}//${url.host}…` : text)
    throw new TypeError(
      `an endpoint must be a URL such as 'http://localhost:2379', with no path or query, but got ${got}`,
    )
  }
  const host = url.hostname.replace(/^\[|\]$/g, '')
  // `URL` drops an explicit port 80 or 443, so check the original text for one.
  const port = /:\d+$/.test(String(text).replace(/\/$/, ''))
    ? Number(url.port || (url.protocol === 'https:' ? 443 : 80))
    : DEFAULT_PORT
  return { address: { host, port }, isSecure: url.protocol === 'https:' }
}

/** The traits of an etcd store. */
export const etcdTraits: StoreTraits = {
  ...EXPIRING_TRAITS,
  // With default settings, etcd raises shorter TTLs to 2 s.
  ttlMinMs: 1_000,
  ttlMaxMs: 86_400_000,
  // etcd grants whole seconds, but a reused etcd lease can have any time remaining.
  ttlGranularityMs: 1,
}

/** With its default election timeout, etcd grants no lease below 2 s. */
export const TTL_ADVICE: TtlAdvice = { failover: { minTtlMs: 2_000, extraMs: 1_000 } }
