import type { EtcdOptions } from '../stores/etcd.js'
import type { Address } from '../util/address.js'
import { type StoreAdapter, serverId } from './adapter.js'
import { readTlsFiles, TLS_FILES, type TlsFiles, validateClientCertificate } from './tls-files.js'
import {
  type Credentials,
  formatCredentials,
  formatHosts,
  formatQuery,
  invalidUrl,
  splitUrl,
  unknownParameter,
} from './url-parts.js'

export interface EtcdDescription {
  readonly kind: 'etcd'
  readonly endpoints: readonly Address[]
  readonly credentials: Credentials | null
  readonly tls: boolean
  readonly parameters: TlsFiles & { readonly prefix?: string }
}

const PARAMETERS = {
  prefix: (url: string, prefix: string) => {
    if (prefix === '') throw invalidUrl(url, 'prefix must not be empty')
    return { prefix }
  },
  ...TLS_FILES,
}

function parseEtcdUrl(url: string, tls: boolean): EtcdDescription {
  const { endpoints, credentials, path, parameters: given } = splitUrl(url, 2_379)
  if (endpoints.length === 0) throw invalidUrl(url, 'missing host')
  if (path !== '') throw invalidUrl(url, 'a path is not allowed; to set a key prefix, use ?prefix=')
  let parameters: EtcdDescription['parameters'] = {}
  for (const [name, text] of given) {
    if (!Object.hasOwn(PARAMETERS, name)) throw unknownParameter(url, name, Object.keys(PARAMETERS))
    if (name !== 'prefix' && !tls) throw invalidUrl(url, `${name} requires TLS; use etcds://`)
    parameters = { ...parameters, ...PARAMETERS[name as keyof typeof PARAMETERS](url, text) }
  }
  validateClientCertificate(url, parameters)
  return { kind: 'etcd', endpoints, credentials, tls, parameters }
}

function formatEtcdUrl({ endpoints, credentials, tls, parameters }: EtcdDescription, mask?: string): string {
  const { prefix, ca, cert, key } = parameters
  const query = formatQuery({ prefix, ca, cert, key })
  return `etcd${tls ? 's' : ''}://${formatCredentials(credentials, mask)}${formatHosts(endpoints)}${query}`
}

function etcdOptions({ endpoints, credentials, tls, parameters }: EtcdDescription): EtcdOptions {
  const { prefix, ...files } = parameters
  return {
    endpoints: endpoints.map((endpoint) => `http${tls ? 's' : ''}://${formatHosts([endpoint])}`),
    ...(credentials && { auth: credentials }),
    ...(tls && { tls: readTlsFiles(files) }),
    ...(prefix !== undefined && { prefix }),
  }
}

const describe = ({ endpoints }: EtcdDescription): string => `etcd at ${formatHosts(endpoints)}`

export const etcdAdapter: StoreAdapter<EtcdDescription> = {
  schemes: { etcd: (url) => parseEtcdUrl(url, false), etcds: (url) => parseEtcdUrl(url, true) },
  restartGrace: false,
  format: formatEtcdUrl,
  describe,
  async open(description) {
    const { etcdStore } = await import('../stores/etcd.js')
    return etcdStore(etcdOptions(description))
  },
  quorumMember: (store) => ({ serverId: serverId(store.kind, store.endpoints), name: describe(store) }),
}
