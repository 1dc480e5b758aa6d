/** Launches dynalite, a DynamoDB emulator, on a loopback port. */
import { join } from 'node:path'
import { resolveOptionalModule } from '../../../src/runtime/optional-module.js'
import { type SteppedClock, withClock } from './clock.js'
import { launch, remove, Server, temporaryDirectory, waitUntilReady } from './process.js'
import { notFound, searchPath } from './programs.js'

const REGION = 'us-east-1'
const TABLE = 'holdfast'

const findDynalite = (): string =>
  searchPath(['dynalite']) ??
  resolveOptionalModule('dynalite/cli.js') ??
  notFound('dynalite', 'npm install --global dynalite')

export class DynamodbServer extends Server {
  readonly port: number
  readonly table = TABLE
  clock: SteppedClock | undefined
  readonly #program = findDynalite()
  readonly #home = temporaryDirectory('dynamodb')
  readonly data = join(this.#home, 'data')

  constructor(port: number) {
    super()
    this.port = port
  }

  /** Replaces the AWS settings of this process and its later children, so that the SDK reads none of the user's. */
  isolateEnvironment(): void {
    for (const name of Object.keys(process.env)) if (name.startsWith('AWS_')) delete process.env[name]
    Object.assign(process.env, {
      AWS_ACCESS_KEY_ID: 'dummy',
      AWS_SECRET_ACCESS_KEY: 'dummy',
      AWS_REGION: REGION,
      AWS_ENDPOINT_URL: this.endpoint(),
      AWS_EC2_METADATA_DISABLED: 'true',
      AWS_CONFIG_FILE: join(this.#home, 'no-config'),
      AWS_SHARED_CREDENTIALS_FILE: join(this.#home, 'no-credentials'),
      AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED: 'true',
    })
  }

  readonly endpoint = (port = this.port): string => `http://127.0.0.1:${port}`
  readonly url = (port = this.port, table = TABLE): string =>
    `dynamodb://${table}?region=${REGION}&endpoint=${this.endpoint(port)}`

  /** Resolves when the table exists. */
  async start(): Promise<void> {
    const args = ['--host', '127.0.0.1', '--port', `${this.port}`, '--path', this.data, '--createTableMs', '0']
    this.launched = await launch(...withClock(this.clock, process.execPath, [this.#program, ...args]))
    await waitUntilReady('dynalite', this.launched, () => this.createTable(TABLE))
  }

  /** Creates the table unless it exists, and rejects until it is active. */
  async createTable(TableName: string, key = 'id', sortKey?: string): Promise<void> {
    const keys = sortKey === undefined ? [key] : [key, sortKey]
    await this.request('CreateTable', {
      TableName,
      AttributeDefinitions: keys.map((AttributeName) => ({ AttributeName, AttributeType: 'S' })),
      KeySchema: keys.map((AttributeName, index) => ({ AttributeName, KeyType: index === 0 ? 'HASH' : 'RANGE' })),
      BillingMode: 'PAY_PER_REQUEST',
    })
    const { Table } = (await this.request('DescribeTable', { TableName })) as { Table?: { TableStatus: string } }
    if (Table?.TableStatus !== 'ACTIVE') throw new Error(`the table ${TableName} is not active`)
  }

  /** Returns the body of the response, also of an error. dynalite requires a signature but does not verify it. */
  async request(operation: string, input: object): Promise<unknown> {
    const headers = {
      'content-type': 'application/x-amz-json-1.0',
      'x-amz-target': `DynamoDB_20120810.${operation}`,
      'x-amz-date': '20000101T000000Z',
      authorization: 'AWS4-HMAC-SHA256 Credential=dummy, SignedHeaders=host, Signature=0',
    }
    return (await fetch(this.endpoint(), { method: 'POST', headers, body: JSON.stringify(input) })).json()
  }

  async end(): Promise<void> {
    await this.kill()
    this.clock?.close()
    remove(this.#home)
  }
}
