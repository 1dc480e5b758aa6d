import type { Address } from '../util/address.js'
import { duration, nonEmpty, type ParameterTable, readParameters, writeParameters } from './parameters.js'
import { resolvePath } from './paths.js'
import {
  type Credentials,
  formatCredentials,
  formatHosts,
  formatQuery,
  invalidUrl,
  splitUrl,
  wrongSeparator,
} from './url-parts.js'

export interface MongodbDescription {
  readonly kind: 'mongodb'
  /** Whether the only endpoint is a name with SRV records. */
  readonly srv: boolean
  readonly endpoints: readonly Address[]
  readonly credentials: Credentials | null
  readonly database: string
  readonly parameters: MongodbParameters
  readonly driverParameters: Readonly<Record<string, string>>
}

interface MongodbParameters {
  readonly collection?: string
  readonly maxClockSkewMs?: number
}

export const PARAMETERS: ParameterTable<MongodbParameters> = {
  collection: nonEmpty('holdfast-collection'),
  maxClockSkewMs: duration('max-clock-skew'),
}
/** The driver ignores the letter case of parameter names. */
const SECRET = /password$|^authMechanismProperties$|^proxyUsername$/i
const FILE = /^tls\w+File$/i

export function parseMongodbUrl(url: string, srv: boolean): MongodbDescription {
  // The URLs of Azure Cosmos DB end in appName=@account@, and elsewhere an @ marks the end of a password.
  const encoded = url.replace(/([?&]appName=)@([\w.-]+)@(?=&|$)/i, '$1%40$2%40')
  const { endpoints, credentials, path: database, parameters: given } = splitUrl(encoded, 27_017)
  if (endpoints.length === 0) throw invalidUrl(url, 'missing host')
  if (srv && (endpoints.length > 1 || /^[^/]*\/\/[^/?]*:\d+(?:[/?]|$)/.test(url)))
    throw invalidUrl(url, 'mongodb+srv:// takes one host name and no port')
  // The driver's default, test, would not exclude the processes that name the application's database.
  if (database === '')
    throw invalidUrl(
      url,
      'missing database; write /NAME after the hosts, and add authSource=admin if the user is defined there',
    )
  if (/[/\\. "$]/.test(database)) throw invalidUrl(url, 'a database name cannot contain a space or any of / \\ . " $')
  // Messages quote values, and a swallowed collection name would silently allow two holders.
  if (
    given.values().some((value) => /[?;,\s](?:holdfast-collection|\w*password|authMechanismProperties)=/i.test(value))
  )
    throw wrongSeparator(url)
  // The driver has no parameter with a hyphen.
  const isOurs = (name: string) => name.includes('-')
  const parameters = readParameters<MongodbParameters>(
    url,
    new Map([...given].filter(([name]) => isOurs(name))),
    PARAMETERS,
  )
  const others = [...given].filter(([name]) => !isOurs(name))
  if (others.some(([name]) => !/^\w+$/.test(name)))
    throw invalidUrl(url, 'a parameter name can contain only letters, digits and hyphens')
  const driverParameters = Object.fromEntries(
    others.map(([name, value]) => [name, value && FILE.test(name) ? resolvePath(value) : value]),
  )
  return { kind: 'mongodb', srv, endpoints, credentials, database, parameters, driverParameters }
}

const hostsOf = ({ srv, endpoints }: MongodbDescription): string =>
  srv ? `${endpoints[0]?.host}` : formatHosts(endpoints)

export function formatMongodbUrl(store: MongodbDescription, mask?: string): string {
  const shown = Object.entries(store.driverParameters).map(([name, value]) => [
    name,
    SECRET.test(name) ? (mask ?? value) : value,
  ])
  const query = formatQuery({ ...Object.fromEntries(shown), ...writeParameters(store.parameters, PARAMETERS) })
  const authority = `${formatCredentials(store.credentials, mask)}${hostsOf(store)}`
  return `mongodb${store.srv ? '+srv' : ''}://${authority}/${encodeURIComponent(store.database)}${query}`
}

export const describe = (store: MongodbDescription): string =>
  `mongodb at ${hostsOf(store)}, database ${store.database}`

export function usesTls({ srv, driverParameters }: MongodbDescription): boolean {
  const given = Object.entries(driverParameters).find(([name]) => /^(?:tls|ssl)$/i.test(name))
  return given ? given[1] !== 'false' : srv
}

export const secretsOf = ({ driverParameters }: MongodbDescription): string[] =>
  Object.entries(driverParameters).flatMap(([name, value]) => (SECRET.test(name) && value ? value : []))
