import type { ZookeeperOptions } from '../stores/zookeeper.js'
import type { Address } from '../util/address.js'
import type { StoreAdapter } from './adapter.js'
import { formatExactDuration, parseDuration } from './duration.js'
import { InputError } from './input-error.js'
import { readTlsFiles } from './tls-files.js'
import {
  type Credentials,
  formatCredentials,
  formatHosts,
  formatQuery,
  invalidUrl,
  splitUrl,
  unknownParameter,
} from './url-parts.js'

interface ZookeeperParameters {
  /** The session timeout, which is also the maximum TTL. */
  readonly maxTtlMs?: number
  readonly tls?: true
  /** The path of a PEM file with the certificate authority to trust. */
  readonly ca?: string
}

export interface ZookeeperDescription {
  readonly kind: 'zookeeper'
  readonly endpoints: readonly Address[]
  readonly credentials: Credentials | null
  /** A path with a leading slash, or ''. */
  readonly chroot: string
  readonly parameters: ZookeeperParameters
}

const PARAMETERS: Readonly<Record<string, (url: string, text: string) => ZookeeperParameters>> = {
  'max-ttl': (_, text) => ({ maxTtlMs: parseDuration('max-ttl in the store URL', text) }),
  tls: (url, text) => {
    if (text === 'yes') return { tls: true }
    throw invalidUrl(url, `tls must be yes or omitted, but got ${JSON.stringify(text)}`)
  },
  ca: (_, text) => ({ tls: true, ca: text }),
}

function parseZookeeperUrl(url: string): ZookeeperDescription {
  const { endpoints, credentials, path, parameters: given } = splitUrl(url, 2_181)
  if (endpoints.length === 0) throw invalidUrl(url, 'missing host')
  if (credentials && !(credentials.username && credentials.password))
    throw invalidUrl(url, 'credentials must include both a user and a password: zookeeper://user:password@host')
  let parameters: ZookeeperParameters = {}
  for (const [name, text] of given) {
    const read = Object.hasOwn(PARAMETERS, name) ? PARAMETERS[name] : undefined
    if (!read) throw unknownParameter(url, name, Object.keys(PARAMETERS))
    parameters = { ...parameters, ...read(url, text) }
  }
  return { kind: 'zookeeper', endpoints, credentials, chroot: path === '' ? '' : `/${path}`, parameters }
}

function formatZookeeperUrl(
  { endpoints, credentials, chroot, parameters }: ZookeeperDescription,
  mask?: string,
): string {
  const { maxTtlMs, tls, ca } = parameters
  const path = chroot.split('/').map(encodeURIComponent).join('/')
  const query = formatQuery({
    'max-ttl': maxTtlMs === undefined ? undefined : formatExactDuration(maxTtlMs),
    tls: tls && ca === undefined ? 'yes' : undefined,
    ca,
  })
  return `zookeeper://${formatCredentials(credentials, mask)}${formatHosts(endpoints)}${path}${query}`
}

/** @throws InputError if the `ca` file cannot be read. */
function zookeeperOptions({ endpoints, credentials, chroot, parameters }: ZookeeperDescription): ZookeeperOptions {
  const { maxTtlMs, tls = false, ca } = parameters
  return {
    servers: `${formatHosts(endpoints)}${chroot}`,
    tls: ca === undefined ? tls : readTlsFiles({ ca }),
    ...(credentials && { auth: { user: credentials.username, password: credentials.password } }),
    ...(maxTtlMs !== undefined && { sessionTimeoutMs: maxTtlMs }),
  }
}

const describe = ({ endpoints }: ZookeeperDescription): string => `zookeeper at ${formatHosts(endpoints)}`

export const zookeeperAdapter: StoreAdapter<ZookeeperDescription> = {
  schemes: { zookeeper: parseZookeeperUrl },
  restartGrace: false,
  maxTtl: { example: '30s', caveat: "a key stays locked for that long if its holder's host fails" },
  format: formatZookeeperUrl,
  describe,
  async open(description) {
    const { zookeeperStore } = await import('../stores/zookeeper.js')
    const options = zookeeperOptions(description)
    return zookeeperStore(options)
  },
  quorumMember(store) {
    throw new InputError(
      `${describe(store)}: a ZooKeeper ensemble is already a quorum and cannot be a quorum member; ` +
        'use a single URL that lists its servers, separated by commas',
    )
  },
}
