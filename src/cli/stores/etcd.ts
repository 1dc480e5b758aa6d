/** What a URL of etcd says, and how to write one that says the same. */

import type { EtcdOptions } from '../../stores/etcd.js'
import { readTlsFiles, requireBoth, TLS_FILES, type TlsFiles } from './tls-files.js'
import { type Credentials, type Endpoint, invalidUrl, unknownParameter, urlParts } from './url-parts.js'
import { hostsText, loginText, queryText } from './url-text.js'

export interface EtcdDescription {
  readonly kind: 'etcd'
  readonly endpoints: readonly Endpoint[]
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

/** @throws CliError (exit 64) that names what is known. */
export function readEtcd(url: string, tls: boolean): EtcdDescription {
  const { endpoints, credentials, path, parameters: given } = urlParts(url, 2_379)
  if (endpoints.length === 0) throw invalidUrl(url, 'it names no host')
  if (path !== '') throw invalidUrl(url, 'nothing may follow the hosts')
  let parameters: EtcdDescription['parameters'] = {}
  for (const [name, text] of given) {
    if (!Object.hasOwn(PARAMETERS, name)) throw unknownParameter(url, name, Object.keys(PARAMETERS))
    if (name !== 'prefix' && !tls) throw invalidUrl(url, `${name} is for etcds://, which is etcd over TLS`)
    parameters = { ...parameters, ...PARAMETERS[name as keyof typeof PARAMETERS](url, text) }
  }
  requireBoth(url, parameters)
  return { kind: 'etcd', endpoints, credentials, tls, parameters }
}

/** `login` takes the place of user and password. */
export function etcdUrl({ endpoints, credentials, tls, parameters }: EtcdDescription, login?: string): string {
  const { prefix, ca, cert, key } = parameters
  return `etcd${tls ? 's' : ''}://${loginText(credentials, login)}${hostsText(endpoints)}${queryText({ prefix, ca, cert, key })}`
}

export function etcdOptions({ endpoints, credentials, tls, parameters }: EtcdDescription): EtcdOptions {
  const { prefix, ...files } = parameters
  return {
    endpoints: endpoints.map((endpoint) => `http${tls ? 's' : ''}://${hostsText([endpoint])}`),
    ...(credentials && { auth: credentials }),
    ...(tls && { tls: readTlsFiles(files) }),
    ...(prefix !== undefined && { prefix }),
  }
}
