/** What a URL of ZooKeeper says. */
import type { ZookeeperOptions } from '../../stores/zookeeper.js'
import { parseDuration, writtenDuration } from '../output/duration.js'
import { readTlsFiles } from './tls-files.js'
import { type Credentials, type Endpoint, invalidUrl, unknownParameter, urlParts } from './url-parts.js'
import { hostsText, loginText, queryText } from './url-text.js'

export interface ZookeeperParameters {
  /** The time-out of the session, which no lease can outlast. */
  readonly maxTtlMs?: number
  readonly tls?: true
  /** The authority that signed the servers' certificates: a PEM file. */
  readonly ca?: string
}

export interface ZookeeperDescription {
  readonly kind: 'zookeeper'
  readonly endpoints: readonly Endpoint[]
  readonly credentials: Credentials | null
  /** Empty, or with its slash. */
  readonly chroot: string
  readonly parameters: ZookeeperParameters
}

const PARAMETERS: Readonly<Record<string, (url: string, text: string) => ZookeeperParameters>> = {
  'max-ttl': (_, text) => ({ maxTtlMs: parseDuration('max-ttl in the URL of the store', text) }),
  tls: (url, text) => {
    if (text === 'yes') return { tls: true }
    throw invalidUrl(url, `tls must be yes or left out, but got ${JSON.stringify(text)}`)
  },
  ca: (_, text) => ({ tls: true, ca: text }),
}

/** @throws CliError (exit 64) that names what is known. */
export function readZookeeper(url: string): ZookeeperDescription {
  const { endpoints, credentials, path, parameters: given } = urlParts(url, 2_181)
  if (endpoints.length === 0) throw invalidUrl(url, 'it names no host')
  if (credentials && !(credentials.username && credentials.password))
    throw invalidUrl(url, 'with @ it must name a user and a password: zookeeper://user:password@host')
  let parameters: ZookeeperParameters = {}
  for (const [name, text] of given) {
    const read = Object.hasOwn(PARAMETERS, name) ? PARAMETERS[name] : undefined
    if (!read) throw unknownParameter(url, name, Object.keys(PARAMETERS))
    parameters = { ...parameters, ...read(url, text) }
  }
  return { kind: 'zookeeper', endpoints, credentials, chroot: path === '' ? '' : `/${path}`, parameters }
}

/** One that says the same. `login` takes the place of user and password. */
export function zookeeperUrl(
  { endpoints, credentials, chroot, parameters }: ZookeeperDescription,
  login?: string,
): string {
  const { maxTtlMs, tls, ca } = parameters
  const path = chroot.split('/').map(encodeURIComponent).join('/')
  const query = queryText({
    'max-ttl': maxTtlMs === undefined ? undefined : writtenDuration(maxTtlMs),
    tls: tls && ca === undefined ? 'yes' : undefined,
    ca,
  })
  return `zookeeper://${loginText(credentials, login)}${hostsText(endpoints)}${path}${query}`
}

/** What the store is given. @throws CliError (exit 64) for a file that cannot be read. */
export function zookeeperOptions({
  endpoints,
  credentials,
  chroot,
  parameters,
}: ZookeeperDescription): ZookeeperOptions {
  const { maxTtlMs, tls = false, ca } = parameters
  return {
    servers: `${hostsText(endpoints)}${chroot}`,
    tls: ca === undefined ? tls : readTlsFiles({ ca }),
    ...(credentials && { auth: { user: credentials.username, password: credentials.password } }),
    ...(maxTtlMs !== undefined && { sessionTimeoutMs: maxTtlMs }),
  }
}
