/** What `etcdStore` is given, checked on entry, and what it promises. */
import type { ConnectionOptions } from 'node:tls'
import { type Environment, systemEnvironment } from '../../runtime/environment.js'
import type { StoreTraits } from '../../store.js'
import type { Address } from '../../util/address.js'
import * as check from '../../util/validate.js'

export interface EtcdOptions {
  /**
   * The members of the cluster, or some of them: `'http://host:2379'`, or `'https://…'` for TLS. One that does not answer
   * is passed over for the next.
   */
  readonly endpoints: string | readonly string[]
  /** For `https://`: `ca`, `cert`, `key`, `servername` and whatever else `tls.connect` of Node takes. */
  readonly tls?: ConnectionOptions
  /** Where the cluster has users. The user needs the rights to read and to write all keys that begin with the prefix. */
  readonly auth?: { readonly username: string; readonly password: string }
  /** What all keys of this store begin with, up to 64 bytes. Stores with different prefixes do not see each other. Default `'holdfast'`. */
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

const NAMES = ['endpoints', 'tls', 'auth', 'prefix', 'environment']
const PORT = 2_379

/** @throws TypeError for the wrong kind and for unknown names, RangeError for a value out of bounds. */
export function checked(options: EtcdOptions): Settings {
  check.knownOptions('etcdStore', options, NAMES)
  const { endpoints, tls, auth, prefix = 'holdfast', environment = systemEnvironment() } = options
  if (options.environment !== undefined) check.environment('environment', environment)
  const urls = (typeof endpoints === 'string' ? [endpoints] : endpoints) as unknown
  if (!Array.isArray(urls) || urls.length === 0)
    throw new TypeError(
      `endpoints must name a member, such as 'http://localhost:2379', but got ${Array.isArray(endpoints) ? 'none' : check.describeValue(endpoints)}`,
    )
  const read = urls.map(endpointIn)
  const isSecure = read.some((each) => each.isSecure)
  if (read.some((each) => each.isSecure !== isSecure))
    throw new TypeError('endpoints must all begin with https://, or all with http://')
  if (tls !== undefined && (typeof tls !== 'object' || tls === null))
    throw new TypeError(`tls must be an object with options of tls.connect, but got ${check.describeValue(tls)}`)
  if (tls !== undefined && !isSecure) throw new TypeError('tls is for endpoints that begin with https://')
  if (auth !== undefined && !(typeof auth?.username === 'string' && typeof auth.password === 'string'))
    throw new TypeError('auth must be an object with username and password')
  check.text('prefix', prefix, 64)
  return {
    servers: { addresses: read.map(({ address }) => address), tls: isSecure ? (tls ?? {}) : null, auth: auth ?? null },
    prefix,
    environment,
  }
}

function endpointIn(text: unknown): { address: Address; isSecure: boolean } {
  const url = typeof text === 'string' && URL.canParse(text) ? new URL(text) : null
  const isPlain = url && /^https?:$/.test(url.protocol) && url.hostname !== ''
  if (isPlain && `${url.username}${url.password}` !== '')
    throw new TypeError('an endpoint has no user and no password: give them as auth: { username, password }')
  if (!isPlain || url.pathname !== '/' || url.search !== '')
    throw new TypeError(
      `an endpoint is a URL such as 'http://localhost:2379', with nothing after the port, but got ${check.describeValue(url ? `${url.protocol}//${url.host}…` : text)}`,
    )
  const host = url.hostname.replace(/^\[|\]$/g, '')
  // A URL leaves out the port that its scheme has by default.
  const port = /:\d+$/.test(String(text).replace(/\/$/, ''))
    ? Number(url.port || (url.protocol === 'https:' ? 443 : 80))
    : PORT
  return { address: { host, port }, isSecure: url.protocol === 'https:' }
}

export const traits: StoreTraits = {
  fencing: 'durable',
  fenceFloor: true,
  expiry: 'server-clock',
  revoke: 'refuses-renewal',
  order: 'fifo',
  wakeup: 'notify',
  scope: 'network',
  lockDelay: true,
  detachable: true,
  listsNames: true,
  // Where less than 2 s is asked for, 2 s are granted, by default.
  ttlMinMs: 1_000,
  ttlMaxMs: 86_400_000,
  // Asked for in whole seconds. What is left of an etcd lease that is used again may be any number.
  ttlGranularityMs: 1,
}
