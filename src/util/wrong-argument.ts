/** Tells a caller who has confused URLs, clients and stores what to call instead. It never quotes the value. */

type Members = Readonly<Record<string, unknown>>

const has = (value: Members, ...methods: string[]): boolean =>
  methods.every((name) => typeof value[name] === 'function')

const use = (factory: string, argument: string, entry: string): string =>
  `${factory}(${argument}) from 'holdfast/${entry}'`

/** Clients are recognized by their members, because the core imports no driver. The first match applies. */
function findFactory(value: Members): readonly [client: string, factory: string] | undefined {
  const postgres = use('postgresTableStore', 'pool', 'postgres')
  const mysql = use('mysqlTableStore', 'pool', 'mysql')
  if (has(value, '$queryRawUnsafe')) return ['a Prisma client', `${postgres} or ${mysql}`]
  const inner = value.$client ? findFactory(Object(value.$client)) : undefined
  if (inner) return ['a Drizzle database (use db.$client)', inner[1]]
  if (has(value, 'getMasterNode'))
    return ['a Sentinel client', use('redisStore', 'redisSentinel(createClient, options)', 'redis')]
  if (has(value, 'duplicate')) return ['a Redis client', use('redisStore', 'client', 'redis')]
  if ('totalCount' in value || has(value, 'unsafe', 'begin')) return ['a PostgreSQL pool', postgres]
  if ('connectionParameters' in value) return ['a pg.Client (use a pg.Pool)', postgres]
  if (has(value, 'getConnection')) return ['a MySQL pool', mysql]
  if (has(value, 'execute', 'beginTransaction')) return ['a MySQL connection (use a pool)', mysql]
  if (has(value, 'db', 'startSession')) return ['a MongoClient', use('mongodbStore', 'client.db()', 'mongodb')]
  if (has(value, 'collection')) return ['a MongoDB database', use('mongodbStore', 'db', 'mongodb')]
  if (has(value, 'model', 'connect')) return ['Mongoose', use('mongodbStore', 'mongoose.connection', 'mongodb')]
  if (has(value, 'send') && 'middlewareStack' in value)
    return ['an AWS client', use('dynamodbStore', 'client, { table }', 'dynamodb')]
  if (has(value, 'prepare', 'exec')) return ['a SQLite database', use('sqliteStore', 'database', 'sqlite')]
  return undefined
}

/** Says what a client is, and how to make a store of it. Returns `undefined` for any other value. */
export function describeClient(value: unknown): string | undefined {
  const found = findFactory(Object(value))
  return found && `${found[0]}. Create a store with ${found[1]}, and pass that to createLeases() from 'holdfast'`
}

/** The remedy for a client that a store cannot use. */
export const ADVISE_URL = "If you have no such client, pass a URL to connect() from 'holdfast/connect'"

const isUrl = (value: unknown): boolean =>
  value instanceof URL || (typeof value === 'string' && /^(?:sqlite:|[a-z+]+:\/\/)/i.test(value))

/** `parameter` is what the URL needs in order to select the same kind of store. */
export function rejectUrl(caller: string, value: unknown, parameter?: string): void {
  if (![value].flat().some(isUrl)) return
  const action = parameter ? `Add ${parameter} to the URL, and pass it` : 'Pass it'
  throw new TypeError(`${caller} does not take a URL. ${action} to connect() from 'holdfast/connect' instead`)
}
