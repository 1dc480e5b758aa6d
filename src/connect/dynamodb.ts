import { executable, notInExecutable } from '../runtime/executable.js'
import { loadOptionalModule } from '../runtime/optional-module.js'
import type { DynamodbClientLike, Sdk } from '../stores/dynamodb/requests.js'
import { missingDriverError } from '../stores/shared/missing-driver.js'
import type { StoreAdapter } from './adapter.js'
import { orRegister } from './drivers.js'
import { withCleanup } from './extend-store.js'
import { InputError } from './input-error.js'
import { duration, nonEmpty, type ParameterTable, readParameters, writeParameters } from './parameters.js'
import { tlsDefaultsIf } from './tls-defaults.js'
import { formatQuery, invalidUrl, splitUrl } from './url-parts.js'

export interface DynamodbDescription {
  readonly kind: 'dynamodb'
  readonly table: string
  readonly parameters: DynamodbParameters
}

interface DynamodbParameters {
  readonly region?: string
  readonly endpoint?: string
  readonly partitionKey?: string
  readonly sortKey?: string
  readonly ttlAttribute?: string
  readonly maxClockSkewMs?: number
}

const SDK = '@aws-sdk/client-dynamodb'
/** Enough for all the calls and renewals that the store allows at once. The SDK's default is 50. */
const AGENT = { maxSockets: 320 }

const matching = (name: string, isValid: (text: string) => boolean, expected: string) => ({
  name,
  parse(url: string, text: string) {
    if (isValid(text)) return text
    throw invalidUrl(url, `${name} must be ${expected}`)
  },
  format: String,
})

const PARAMETERS: ParameterTable<DynamodbParameters> = {
  region: matching('region', (text) => /^[a-z0-9]+(?:-[a-z0-9]+)*$/.test(text), 'a name such as eu-central-1'),
  endpoint: matching(
    'endpoint',
    (text) => /^https?:\/\/[^@?#\s]+$/i.test(text) && URL.canParse(text),
    'an http or https URL without credentials or parameters',
  ),
  partitionKey: nonEmpty('partition-key'),
  sortKey: nonEmpty('sort-key'),
  ttlAttribute: nonEmpty('ttl-attribute'),
  maxClockSkewMs: duration('max-clock-skew'),
}

function parseDynamodbUrl(url: string): DynamodbDescription {
  if (url.includes('@'))
    throw invalidUrl(url, 'credentials are not allowed; the AWS SDK finds them, for example in AWS_ACCESS_KEY_ID')
  const [, table, query = ''] = /^dynamodb:\/\/([\w.-]{3,255})\/?(\?.*)?$/is.exec(url) ?? []
  if (table === undefined)
    throw invalidUrl(
      url,
      'expected dynamodb://TABLE, with 3 to 255 letters, digits, _, - or . in the name; set an address with ?endpoint=',
    )
  const { parameters } = splitUrl(`dynamodb://${query}`, 0)
  return { kind: 'dynamodb', table, parameters: readParameters<DynamodbParameters>(url, parameters, PARAMETERS) }
}

function describe({ table, parameters: { region, endpoint } }: DynamodbDescription): string {
  return `DynamoDB table ${table}${endpoint ? ` at ${new URL(endpoint).host}` : region ? ` in ${region}` : ''}`
}

export const dynamodbAdapter: StoreAdapter<DynamodbDescription> = {
  schemes: { dynamodb: parseDynamodbUrl },
  parameters: PARAMETERS,
  restartGrace: false,
  usesDriver: true,
  format: ({ table, parameters }) => `dynamodb://${table}${formatQuery(writeParameters(parameters, PARAMETERS))}`,
  describe,
  inheritedSettings({ parameters }) {
    const endpoint = parameters.endpoint ?? process.env.AWS_ENDPOINT_URL_DYNAMODB ?? process.env.AWS_ENDPOINT_URL
    return tlsDefaultsIf(!/^http:/i.test(endpoint ?? ''))
  },
  async open(description) {
    const sdk = loadOptionalModule(SDK) as
      | (Sdk & { DynamoDBClient: new (config: object) => DynamodbClientLike & { destroy(): void } })
      | undefined
    if (executable()) throw missingDriverError(notInExecutable('the AWS SDK, which DynamoDB needs', SDK))
    if (!sdk)
      throw missingDriverError(
        `DynamoDB needs the AWS SDK; run "npm install ${SDK}" where holdfast is installed ` +
          `(add --global if holdfast is installed globally)${orRegister(SDK)}`,
      )
    const { casStore } = await import('../stores/cas.js')
    const { dynamodbBackend } = await import('../stores/dynamodb/backend.js')
    const { toLayout } = await import('../stores/dynamodb/layout.js')
    const { maxClockSkewMs, partitionKey, sortKey, ttlAttribute, ...config } = description.parameters
    const layout = toLayout({ partitionKey, sortKey, ttlAttribute })
    const client = new sdk.DynamoDBClient({ ...config, requestHandler: { httpAgent: AGENT, httpsAgent: AGENT } })
    const backend = { ...dynamodbBackend(client, sdk, description.table, layout), location: describe(description) }
    return withCleanup(casStore(backend, { maxClockSkewMs }), async () => client.destroy())
  },
  quorumMember(description) {
    throw new InputError(`${describe(description)} cannot be a quorum member; use it on its own`)
  },
}
