/** What `zookeeperStore` is given, checked on entry, and what it promises. */
import type { ConnectionOptions } from 'node:tls'
import { type Environment, systemEnvironment } from '../../runtime/environment.js'
import type { StoreTraits } from '../../store.js'
import type { Address } from '../../util/address.js'
import * as check from '../../util/validate.js'

export interface ZookeeperOptions {
  /**
   * Where the servers are, in ZooKeeper's own form: `'zk1:2181,zk2:2181,zk3:2181/chroot'`. Ports default to 2181. Everything is kept in the folder
   * `holdfast` below the chroot, which is made where it is missing.
   */
  readonly servers: string
  /** `true`, or what `tls.connect` takes: `{ ca }` for an authority of your own. Default `false`. */
  readonly tls?: boolean | ConnectionOptions
  /** For the scheme `digest`. What is written is then for this user alone: everybody who is to share leases uses the same. */
  readonly auth?: { readonly user: string; readonly password: string }
  /**
   * How long the servers keep the leases of a process that has died, in ms, and the longest TTL. Default 15,000; from 100 to 86,400,000. The servers
   * have bounds of their own, by default 2 and 20 of their ticks: 4 and 40 s.
   */
  readonly sessionTimeoutMs?: number
  /** Clock and randomness. Default: the system's. */
  readonly environment?: Environment
}

export interface Settings {
  readonly servers: readonly Address[]
  /** With the chroot. */
  readonly root: string
  readonly tls: ConnectionOptions | null
  readonly credentials: string | null
  readonly sessionTimeoutMs: number
  readonly environment: Environment
}

const NAMES = ['servers', 'tls', 'auth', 'sessionTimeoutMs', 'environment']
const SESSION_MS = { default: 15_000, min: 100, max: 86_400_000 }
const PORT = 2_181
/** Below the chroot. */
export const FOLDER = '/holdfast'
const FORM = "'host:port,host:port/chroot'"

/** @throws TypeError for the wrong kind and for unknown names, RangeError for a value out of bounds. */
export function checked(options: ZookeeperOptions): Settings {
  check.knownOptions('zookeeperStore', options, NAMES)
  const {
    servers,
    tls = false,
    auth,
    sessionTimeoutMs = SESSION_MS.default,
    environment = systemEnvironment(),
  } = options
  check.duration('sessionTimeoutMs', sessionTimeoutMs, SESSION_MS.max, SESSION_MS.min)
  if (typeof tls !== 'object') check.boolean('tls', tls)
  return {
    ...placesIn(servers),
    tls: tls === true ? {} : tls || null,
    credentials: auth === undefined ? null : credentialsOf(auth),
    sessionTimeoutMs,
    environment,
  }
}

function placesIn(servers: unknown): Pick<Settings, 'servers' | 'root'> {
  check.text('servers', servers, 65_536)
  // A URL may have a password in it.
  if (/@|:\/\//.test(servers))
    throw new RangeError(`servers must be ${FORM}, and no URL: user and password go into auth, and TLS into tls`)
  const slash = servers.indexOf('/')
  const hosts = slash === -1 ? servers : servers.slice(0, slash)
  const chroot = slash === -1 ? '' : servers.slice(slash).replace(/\/$/, '')
  const isPath = chroot === '' || /^(?:\/(?!\.{1,2}(?:\/|$))[^/\p{Cc}\p{Cs}\p{Co}]+)+$/u.test(chroot)
  if (!isPath || /^\/zookeeper(?:\/|$)/.test(chroot))
    throw new RangeError(`servers: ${check.describeValue(chroot)} can be no chroot`)
  return { servers: hosts.split(',').map(endpoint), root: chroot + FOLDER }
}

function endpoint(text: string): Address {
  const [, bracketed, plain, port] = /^(?:\[([\da-f:.]+)\]|([^\s:@[\]]+))(?::(\d{1,5}))?$/i.exec(text.trim()) ?? []
  const host = bracketed ?? plain
  const number = port === undefined ? PORT : Number(port)
  if (host === undefined || number < 1 || number > 65_535)
    throw new RangeError(`servers must be ${FORM}, and one of them is ${check.describeValue(text)}`)
  return { host, port: number }
}

function credentialsOf(auth: unknown): string {
  check.knownOptions('auth', auth, ['user', 'password'])
  const { user, password } = auth as { user: unknown; password: unknown }
  check.text('auth.user', user, 1_024)
  if (typeof password !== 'string') throw new TypeError('auth.password must be a string')
  if (user.includes(':')) throw new RangeError('auth.user must have no colon')
  return `${user}:${password}`
}

export const traitsOf = (sessionTimeoutMs: number): StoreTraits => ({
  fencing: 'durable',
  fenceFloor: false,
  expiry: 'session',
  revoke: 'refuses-renewal',
  order: 'fifo',
  wakeup: 'notify',
  scope: 'network',
  lockDelay: false,
  detachable: false,
  listsNames: true,
  ttlMinMs: Math.min(100, sessionTimeoutMs),
  ttlMaxMs: sessionTimeoutMs,
  ttlGranularityMs: 1,
})

/** What a store of the default settings declares. */
export const zookeeperTraits: StoreTraits = traitsOf(SESSION_MS.default)
