/** Options and traits of the ZooKeeper store. */

import type { ConnectionOptions } from 'node:tls'
import { type Environment, systemEnvironment } from '../../runtime/environment.js'
import type { StoreTraits, TtlAdvice } from '../../store.js'
import type { Address } from '../../util/address.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import { applyTable, duration, integer, type OptionTable } from '../../util/option-table.js'
import * as check from '../../util/validate.js'
import { SESSION_TRAITS } from '../shared/options.js'

/** Options for `zookeeperStore`. */
export interface ZookeeperOptions {
  /**
   * A ZooKeeper connection string: `'zk1:2181,zk2:2181,zk3:2181/chroot'`. Ports default to 2181. All data is stored
   * under `<chroot>/holdfast`, which is created if it is missing.
   */
  readonly servers: string
  /** `true`, or options for `tls.connect`, such as `{ ca }` for a private CA. Default: `false`. */
  readonly tls?: boolean | ConnectionOptions
  /**
   * Credentials for the `digest` scheme. New znodes admit only this user, so all clients must use the same one.
   *
   * ZooKeeper does not reject a wrong password, but treats that client as a different user. A client with a mistyped
   * password can therefore create znodes that lock the others out.
   *
   * To prevent that, create the znode `/holdfast` before any client connects, and admit only your application's user to
   * it. In `zkCli.sh`, run `addauth digest USER:PASSWORD`, and then `create /holdfast NAME auth::cdrwa`, where `NAME`
   * is any name that is unique to this ensemble. If you use a chroot such as `/app`, create `/app/holdfast` instead.
   */
  readonly auth?: { readonly password: string } & ({ readonly user: string } | { readonly username: string })
  /**
   * The session timeout in milliseconds, from 100 to 86,400,000. It is the maximum TTL, and the time for which a dead
   * process keeps its keys. By default, servers clamp it to between 2 and 20 ticks (4 to 40 s). Default: 15,000.
   *
   * For a longer timeout, raise the servers' `maxSessionTimeout`. `holdfast doctor` shows the timeout that is in
   * effect.
   *
   * If a caller has waited for its key, the store may rely on only half of the session timeout until the first renewal.
   * A pause of about a third of the session timeout can then lose the lease.
   *
   * Keep the servers' `minSessionTimeout` at or above its default of twice `tickTime`. With a lower one, a session
   * could expire before its holder expects it to.
   */
  readonly sessionTimeoutMs?: number
  /**
   * The limit on the total length of the session's znode paths. Keep it below twice the servers' `jute.maxbuffer`, or
   * the end of the session can stop the ensemble. Default: 2,000,000, which allows about 25,000 short keys.
   *
   * The limit counts the keys that the store holds or waits for, and the store refuses any more. When a session ends,
   * ZooKeeper writes all its paths in one transaction, and the servers cannot read back one that is too large.
   */
  readonly maxSessionBytes?: number
  /** Clock and randomness. Default: the system's. */
  readonly environment?: Environment
}

export interface Settings {
  readonly servers: readonly Address[]
  /** The path of the store's root znode, including the chroot. */
  readonly root: string
  readonly tls: ConnectionOptions | null
  readonly credentials: string | null
  readonly sessionTimeoutMs: number
  readonly maxSessionBytes: number
  readonly environment: Environment
}

const RULES = {
  servers: {},
  tls: { default: false, check: (name, value) => typeof value === 'object' || check.boolean(name, value) },
  auth: {},
  sessionTimeoutMs: { default: 15_000, check: duration(100, 86_400_000) },
  maxSessionBytes: { default: 2_000_000, check: integer(1_000, 2 ** 31 - 1) },
  environment: { default: systemEnvironment },
} satisfies OptionTable<ZookeeperOptions>

const DEFAULT_PORT = 2_181
/** The store's root znode, relative to the chroot. */
export const ROOT_ZNODE = '/holdfast'
const FORM = "'host:port,host:port/chroot'"

/** Validates the options and applies defaults. */
export function resolveOptions(options: AllowUndefined<ZookeeperOptions>): Settings {
  const { servers, tls, auth, ...settings } = applyTable('zookeeperStore', options, RULES)
  return {
    ...settings,
    ...parseConnectionString(servers),
    tls: tls === true ? {} : tls || null,
    credentials: auth === undefined ? null : parseCredentials(auth),
  }
}

function parseConnectionString(servers: unknown): Pick<Settings, 'servers' | 'root'> {
  check.text('servers', servers, 65_536)
  // Do not echo the value: a URL may contain a password.
  if (/@|:\/\//.test(servers))
    throw new RangeError(`servers must be ${FORM}, not a URL; use the auth and tls options for credentials and TLS`)
  const slash = servers.indexOf('/')
  const hosts = slash === -1 ? servers : servers.slice(0, slash)
  const chroot = slash === -1 ? '' : servers.slice(slash).replace(/\/$/, '')
  const isPath = chroot === '' || /^(?:\/(?!\.{1,2}(?:\/|$))[^/\p{Cc}\p{Cs}\p{Co}]+)+$/u.test(chroot)
  if (!isPath || /^\/zookeeper(?:\/|$)/.test(chroot))
    throw new RangeError(`servers: ${check.describeValue(chroot)} is not a valid chroot path`)
  return { servers: hosts.split(',').map(parseAddress), root: chroot + ROOT_ZNODE }
}

function parseAddress(text: string): Address {
  const [, bracketed, plain, port] = /^(?:\[([\da-f:.]+)\]|([^\s:@[\]]+))(?::(\d{1,5}))?$/i.exec(text.trim()) ?? []
  const host = bracketed ?? plain
  const number = port === undefined ? DEFAULT_PORT : Number(port)
  if (host === undefined || number < 1 || number > 65_535)
    throw new RangeError(`servers must be ${FORM}, but got the address ${check.describeValue(text)}`)
  return { host, port: number }
}

function parseCredentials(auth: unknown): string {
  check.knownOptions('auth', auth, ['username', 'user', 'password'])
  const given = auth as Record<string, unknown>
  if (given.user !== undefined && given.username !== undefined)
    throw new TypeError('auth has both username and user, which mean the same; remove one')
  const name = given.user === undefined ? 'username' : 'user'
  const { [name]: user, password } = given
  check.text(`auth.${name}`, user, 1_024)
  if (typeof password !== 'string') throw new TypeError('auth.password must be a string')
  if (user.includes(':')) throw new RangeError(`auth.${name} must not contain a colon`)
  return `${user}:${password}`
}

export const traitsOf = (sessionTimeoutMs: number): StoreTraits => ({
  ...SESSION_TRAITS,
  fenceFloor: false,
  ttlMinMs: Math.min(100, sessionTimeoutMs),
  ttlMaxMs: sessionTimeoutMs,
})

/** The traits of a ZooKeeper store with the default session timeout. */
export const zookeeperTraits: StoreTraits = traitsOf(RULES.sessionTimeoutMs.default)

export const TTL_ADVICE: TtlAdvice = {
  limit: {
    option: 'sessionTimeoutMs',
    caveat: "if the servers' maxSessionTimeout (40 s by default) is lower, raise that first",
    isSessionTimeout: true,
  },
  // Sessions last at least two ticks, of 2 s by default, and expire up to one tick late.
  failover: { minTtlMs: 4_000, extraMs: 2_000 },
}
