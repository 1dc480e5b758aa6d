import { systemEnvironment } from '../runtime/environment.js'
import type { Store } from '../store.js'
import * as check from '../util/validate.js'
import { type CasOptions, casStore } from './cas.js'
import { DEFAULT_COLLECTION, mongodbBackend } from './mongodb/backend.js'
import type { MongodbDatabase } from './mongodb/commands.js'

export type { MongodbDatabase }

export interface MongodbOptions extends CasOptions {
  /** The collection that holds the leases. It is created on first use. Default `holdfast_leases`. */
  readonly collection?: string | undefined
}

/**
 * Creates a store in a MongoDB database. Closing the store leaves the client open.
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
export function mongodbStore(db: MongodbDatabase, options: MongodbOptions = {}): Store {
  check.knownOptions('mongodbStore', options, ['collection', 'maxClockSkewMs', 'environment'])
  if (typeof db?.command !== 'function' || typeof db.databaseName !== 'string')
    throw new TypeError("mongodbStore needs a Db from the mongodb package, such as client.db('app')")
  const { collection = DEFAULT_COLLECTION, environment = systemEnvironment(), maxClockSkewMs } = options
  check.environment('environment', environment)
  const location = `mongodb collection ${db.databaseName}.${collection}`
  return casStore(mongodbBackend(db, collection, location, environment.clock), { maxClockSkewMs, environment })
}
