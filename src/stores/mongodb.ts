import { systemEnvironment } from '../runtime/environment.js'
import type { Store } from '../store.js'
import * as check from '../util/validate.js'
import { rejectUrl } from '../util/wrong-argument.js'
import { type CasOptions, casStore } from './cas.js'
import { mongodbBackend } from './mongodb/backend.js'
import type { MongodbDatabase } from './mongodb/driver.js'
import { DEFAULT_COLLECTION } from './mongodb/ttl-index.js'

export type { MongodbDatabase }

/** The part of a Mongoose connection that the store uses. It has a `db` once it is open. */
export interface MongooseConnectionLike {
  readonly db?: MongodbDatabase | undefined
  readonly readyState: number
}

/** The options of `mongodbStore()`. */
export interface MongodbOptions extends CasOptions {
  /**
   * The collection that holds the leases. It is created on first use. Default `holdfast_leases`.
   *
   * Give all clients the same collection. Two clients with different collections can hold the same key at once.
   *
   * A custom role needs `find`, `insert` and `update` on the collection. It also needs `createIndex`, so that the store
   * can create the TTL index that deletes unused documents.
   *
   * If you create the collection, make it an ordinary one. It may have a collation, a clustered index, or TTL
   * indexes of your own. A role without the privilege `createIndex` needs `listIndexes`, and an index that you create
   * with the command that `holdfast doctor` prints.
   *
   * If you shard the collection, use the shard key `{ _id: 'hashed' }`. With any other field, two shards can grant the
   * same key.
   */
  readonly collection?: string | undefined
}

/**
 * Creates a store in a MongoDB database. Closing the store leaves the client open.
 *
 * A burst of calls can open as many connections as the client's pool allows. Set the client's `maxIdleTimeMS`, for
 * example to 30,000, so that it closes them afterwards.
 *
 * A free Atlas cluster is throttled above 100 operations a second. Acquiring and releasing a lease takes two to four
 * operations in all, so such a cluster serves at most 25 to 50 leases a second. See
 * https://www.mongodb.com/community/forums/t/mongodb-atlas-free/222467.
 *
 * A majority of the replica set must confirm each write. In a set of a primary, a secondary and an arbiter, no lease
 * can be granted or renewed while the secondary is down. Use three members that hold data.
 *
 * Amazon DocumentDB, Azure Cosmos DB, Firestore and FerretDB are not supported. The store warns when it recognizes one
 * of them, and fails if a feature that it needs is missing.
 *
 * @param database A `Db` from the `mongodb` package, or an open Mongoose connection.
 * @example
 * ```ts
 * import { createLeases } from 'holdfast'
 * import { mongodbStore } from 'holdfast/mongodb'
 * import { MongoClient } from 'mongodb'
 *
 * await using client = await MongoClient.connect('mongodb://localhost:27017')
 * await using leases = createLeases(mongodbStore(client.db('app')))
 * await leases.run('report', () => console.log('running'))
 * ```
 */
export function mongodbStore(database: MongodbDatabase | MongooseConnectionLike, options: MongodbOptions = {}): Store {
  rejectUrl('mongodbStore', database)
  check.knownOptions('mongodbStore', options, ['collection', 'maxClockSkewMs', 'environment'])
  const db = toDatabase(database)
  const { collection = DEFAULT_COLLECTION, environment = systemEnvironment(), maxClockSkewMs } = options
  check.environment('environment', environment)
  const location = `mongodb collection ${db.databaseName}.${collection}`
  return casStore(mongodbBackend(db, collection, location, environment.clock), { maxClockSkewMs, environment })
}

function toDatabase(given: MongodbDatabase | MongooseConnectionLike): MongodbDatabase {
  const isDatabase = (db: Partial<MongodbDatabase> | undefined): db is MongodbDatabase =>
    typeof db?.command === 'function' && typeof db.databaseName === 'string'
  if (isDatabase(given as MongodbDatabase)) return given as MongodbDatabase
  const { db, readyState } = (given ?? {}) as Partial<MongooseConnectionLike>
  if (isDatabase(db)) return db
  const needs = "mongodbStore needs a Db from the mongodb package, such as client.db('app'), or mongoose.connection"
  const advice = 'await mongoose.connect() or connection.asPromise() first'
  if (given === undefined) throw new TypeError(`${needs}, but got undefined. With Mongoose, ${advice}`)
  if (typeof readyState !== 'number') throw new TypeError(needs)
  throw new TypeError(`mongodbStore needs an open Mongoose connection; ${advice}`)
}
