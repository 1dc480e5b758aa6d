import type { EtcdOptions } from '../stores/etcd.js'
import type { Address } from '../util/address.js'
import type { Warn } from '../util/warnings.js'
import { type StoreAdapter, serverId } from './adapter.js'
import { withWarnings } from './extend-store.js'
import { nonEmpty, type ParameterTable, readParameters, writeParameters } from './parameters.js'
import { tlsDefaultsIf } from './tls-defaults.js'
import { rejectTlsParameters, splitTls, TLS_PARAMETERS, type TlsParameters, validateTls } from './tls-files.js'
import { type Credentials, formatCredentials, formatHosts, formatQuery, invalidUrl, splitUrl } from './url-parts.js'

export interface EtcdDescription {
  readonly kind: 'etcd'
  readonly endpoints: readonly Address[]
  readonly credentials: Credentials | null
  readonly tls: boolean
  readonly parameters: EtcdParameters
}

type EtcdParameters = TlsParameters & { readonly prefix?: string }

const PARAMETERS: ParameterTable<EtcdParameters> = { prefix: nonEmpty('prefix'), ...TLS_PARAMETERS }

function parseEtcdUrl(url: string, tls: boolean): EtcdDescription {
  const { endpoints, credentials, path, parameters: given } = splitUrl(url, 2_379)
  if (endpoints.length === 0) throw invalidUrl(url, 'missing host')
  if (path !== '') throw invalidUrl(url, 'a path is not allowed; to set a key prefix, use ?prefix=')
  if (!tls) rejectTlsParameters(url, given, 'etcds')
  const parameters = readParameters<EtcdParameters>(url, given, PARAMETERS)
  validateTls(url, parameters)
  return { kind: 'etcd', endpoints, credentials, tls, parameters }
}

function formatEtcdUrl({ endpoints, credentials, tls, parameters }: EtcdDescription, mask?: string): string {
  const query = formatQuery(writeParameters(parameters, PARAMETERS))
  return `etcd${tls ? 's' : ''}://${formatCredentials(credentials, mask)}${formatHosts(endpoints)}${query}`
}

async function etcdOptions(
  { endpoints, credentials, tls, parameters }: EtcdDescription,
  warn: Warn,
): Promise<EtcdOptions> {
  const { tlsOptions } = await import('./renewable-tls.js')
  const [files, options] = splitTls(parameters)
  return {
    ...options,
    endpoints: endpoints.map((endpoint) => `http${tls ? 's' : ''}://${formatHosts([endpoint])}`),
    ...(credentials && { auth: credentials }),
    ...(tls && { tls: tlsOptions(files, warn) }),
  }
}

const describe = ({ endpoints }: EtcdDescription): string => `etcd at ${formatHosts(endpoints)}`

export const etcdAdapter: StoreAdapter<EtcdDescription> = {
  schemes: { etcd: (url) => parseEtcdUrl(url, false), etcds: (url) => parseEtcdUrl(url, true) },
  parameters: PARAMETERS,
  restartGrace: false,
  format: formatEtcdUrl,
  describe,
  inheritedSettings: ({ tls }) => tlsDefaultsIf(tls),
  async open(description) {
    const { etcdStore } = await import('../stores/etcd.js')
    return withWarnings(async (warn) => etcdStore(await etcdOptions(description, warn)))
  },
  quorumMember: (store) => ({ serverId: serverId(store.kind, store.endpoints), name: describe(store) }),
}
