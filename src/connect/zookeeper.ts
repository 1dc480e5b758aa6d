import type { ZookeeperOptions } from '../stores/zookeeper.js'
import type { Address } from '../util/address.js'
import type { Warn } from '../util/warnings.js'
import type { StoreAdapter } from './adapter.js'
import { withWarnings } from './extend-store.js'
import { InputError } from './input-error.js'
import {
  choice,
  duration,
  integer,
  type ParameterTable,
  readParameters,
  renamed,
  translate,
  writeParameters,
} from './parameters.js'
import { tlsDefaultsIf } from './tls-defaults.js'
import { splitTls, TLS_PARAMETERS, type TlsParameters, validateTls } from './tls-files.js'
import { type Credentials, formatCredentials, formatHosts, formatQuery, invalidUrl, splitUrl } from './url-parts.js'

interface ZookeeperParameters extends TlsParameters {
  /** The session timeout, which is also the maximum TTL. */
  readonly maxTtlMs?: number
  readonly maxSessionBytes?: number
  /** Any other TLS parameter implies this one. */
  readonly tls?: 'yes'
}

export interface ZookeeperDescription {
  readonly kind: 'zookeeper'
  readonly endpoints: readonly Address[]
  readonly credentials: Credentials | null
  /** A path with a leading slash, or ''. */
  readonly chroot: string
  readonly parameters: ZookeeperParameters
}

const usesTls = (parameters: ZookeeperParameters): boolean =>
  parameters.tls === 'yes' || Object.keys(splitTls(parameters)[0]).length > 0

const PARAMETERS: ParameterTable<ZookeeperParameters> = {
  maxTtlMs: duration('max-ttl'),
  maxSessionBytes: integer('max-session-bytes', /^[1-9]\d{3,8}$/, 'a whole number from 1000 to 999999999'),
  tls: choice('tls', ['yes']),
  ...TLS_PARAMETERS,
}

function parseZookeeperUrl(url: string): ZookeeperDescription {
  const { endpoints, credentials, path, parameters: given } = splitUrl(url, 2_181)
  if (endpoints.length === 0) throw invalidUrl(url, 'missing host')
  if (credentials && !(credentials.username && credentials.password))
    throw invalidUrl(url, 'credentials must include both a user and a password: zookeeper://user:password@host')
  const query = translate(url, given, { 'session-timeout': renamed('max-ttl') })
  const parameters = readParameters<ZookeeperParameters>(url, query, PARAMETERS)
  validateTls(url, parameters)
  return { kind: 'zookeeper', endpoints, credentials, chroot: path === '' ? '' : `/${path}`, parameters }
}

function formatZookeeperUrl(
  { endpoints, credentials, chroot, parameters }: ZookeeperDescription,
  mask?: string,
): string {
  const path = chroot.split('/').map(encodeURIComponent).join('/')
  const query = formatQuery(writeParameters(parameters, PARAMETERS))
  return `zookeeper://${formatCredentials(credentials, mask)}${formatHosts(endpoints)}${path}${query}`
}

/** @throws InputError if a TLS file cannot be read. */
async function zookeeperOptions(
  { endpoints, credentials, chroot, parameters }: ZookeeperDescription,
  warn: Warn,
): Promise<ZookeeperOptions> {
  const { tlsOptions } = await import('./renewable-tls.js')
  const [files, { tls, maxTtlMs, ...options }] = splitTls(parameters)
  return {
    ...options,
    servers: `${formatHosts(endpoints)}${chroot}`,
    tls: usesTls(parameters) && tlsOptions(files, warn),
    ...(credentials && { auth: credentials }),
    ...(maxTtlMs !== undefined && { sessionTimeoutMs: maxTtlMs }),
  }
}

const describe = ({ endpoints }: ZookeeperDescription): string => `zookeeper at ${formatHosts(endpoints)}`

export const zookeeperAdapter: StoreAdapter<ZookeeperDescription> = {
  schemes: { zookeeper: parseZookeeperUrl },
  parameters: PARAMETERS,
  endsWithName: /^zookeeper:\/\/[^/?]*\/[^?]*$/i,
  restartGrace: false,
  longestSessionMs: 40_000,
  maxTtl: {
    example: '30s',
    caveat:
      "use one and a half times the TTL, which the servers' maxSessionTimeout must allow; " +
      "a key stays locked for that long if its holder's host fails",
  },
  format: formatZookeeperUrl,
  describe,
  inheritedSettings: ({ parameters }) => tlsDefaultsIf(usesTls(parameters)),
  async open(description) {
    const { zookeeperStore } = await import('../stores/zookeeper.js')
    return withWarnings(async (warn) => zookeeperStore(await zookeeperOptions(description, warn)))
  },
  quorumMember(store) {
    throw new InputError(
      `${describe(store)}: a ZooKeeper ensemble is already a quorum and cannot be a quorum member; ` +
        'use a single URL that lists its servers, separated by commas',
    )
  },
}
