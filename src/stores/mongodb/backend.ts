/** One document per key, as described in `docs/internals/stores/cas.md`. */
import type { Clock } from '../../runtime/environment.js'
import { errorMessage } from '../../util/error-message.js'
import { markPermanent } from '../../util/permanent-error.js'
import * as check from '../../util/validate.js'
import { StoreWarnings } from '../../util/warnings.js'
import { finishWithin } from '../../util/within.js'
import type { CasRead } from '../cas/backend.js'
import { CATCH_UP, grants, type LaggingBackend } from '../cas/entries.js'
import { keyHash, sha256 } from '../shared/key-hash.js'
import { findProblems } from './checks.js'
import { CollectionGuard } from './collection.js'
import { Commands } from './commands.js'
import type { ClusterTime, MongodbDatabase } from './driver.js'
import { CODES, codeOf } from './errors.js'
import { listEntries } from './listing.js'
import { describeOtherProduct } from './products.js'
import { TtlIndex } from './ttl-index.js'

/** The timeout frees the server's thread if no majority can be reached. The outcome is then unknown. */
const WRITE_CONCERN = { w: 'majority', j: true, wtimeout: 30_000 }
/** Only the current primary can answer. It proves that with a write, which is too costly for every read. */
const LINEARIZABLE = { readConcern: { level: 'linearizable' }, maxTimeMS: WRITE_CONCERN.wtimeout }
const BACKGROUND = { timeoutMs: 30_000, finishMs: 1_000 }

interface Entry {
  readonly _id: string
  readonly version: string
  readonly value: string
}

interface Timestamp {
  greaterThan(other: Timestamp): boolean
}

interface Reply<Row> {
  readonly cursor: { readonly firstBatch: readonly Row[] }
  readonly value?: { readonly version: string; readonly now?: Date } | null
  /** Absent on a standalone server. */
  readonly operationTime?: Timestamp
  readonly $clusterTime?: ClusterTime
}

export function mongodbBackend(
  db: MongodbDatabase,
  collection: string,
  location: string,
  clock: Clock,
): LaggingBackend<string> {
  check.text('collection', collection, 200)
  if (/[$\0]|^system\.|^\./.test(collection))
    throw new RangeError(
      `the collection name ${JSON.stringify(collection)} contains $ or NUL, or begins with . or system.`,
    )
  const commands = new Commands(db, location, clock)
  const warnings = new StoreWarnings()
  const guard = new CollectionGuard(commands, db.databaseName, collection, clock)
  const index = new TtlIndex(commands, db.databaseName, collection, location, warnings.warn)
  let seen: { readonly time: Timestamp; readonly proof: ClusterTime | undefined } | undefined
  let identifying: Promise<void> | undefined

  async function send<Row>(...request: Parameters<Commands['send']>): Promise<Reply<Row>> {
    const reply = await commands.send<Reply<Row>>(...request)
    const time = reply.operationTime
    if (time && (!seen || time.greaterThan(seen.time))) seen = { time, proof: reply.$clusterTime }
    return reply
  }

  /**
   * A deposed primary, and briefly a new one, has a majority view that lacks acknowledged writes. A holder would read
   * there that its lease is gone, so the server must first reach the latest time that this store has seen.
   */
  async function query<Row>(command: object, signal: AbortSignal): Promise<readonly Row[]> {
    const readConcern = { level: 'majority', ...(seen && { afterClusterTime: seen.time }) }
    try {
      return (await send<Row>({ ...command, readConcern }, signal, seen?.proof)).cursor.firstBatch
    } catch (error) {
      // Another deployment has taken the address, and does not know that time.
      if (CODES.unknownTime.includes(codeOf(error) as number)) seen = undefined
      throw error
    }
  }

  async function read(_id: string, signal: AbortSignal): Promise<CasRead<string>> {
    // $facet yields a document, and therefore the time, even if nothing matches.
    const pipeline = [{ $match: { _id } }, { $facet: { found: [{ $limit: 1 }] } }, { $addFields: { now: '$$NOW' } }]
    const [row] = await query<{ found: Entry[]; now: Date }>({ aggregate: collection, pipeline, cursor: {} }, signal)
    // mongos runs no pipeline in a database that does not exist yet.
    const now = row?.now ?? (await commands.send<{ localTime?: Date }>({ hello: 1 }, signal)).localTime
    return { nowMs: Number(now), entry: row?.found[0] }
  }

  async function identify(signal: AbortSignal): Promise<void> {
    const message = await describeOtherProduct(db, commands, commands.send({ hello: 1 }, signal), signal)
    if (message) warnings.warn('HOLDFAST_UNSUPPORTED_SERVER', `${location}: ${message}`)
  }

  return {
    name: 'mongodb',
    location,
    clockResolutionMs: 1,
    read: (key, signal) => read(keyHash(key), signal),
    async [CATCH_UP](key, signal) {
      // A standalone server reports no time, and cannot lag.
      if (seen) await send({ find: collection, filter: { _id: keyHash(key) }, ...LINEARIZABLE }, signal)
    },
    async write(key, version, next, signal, report) {
      const { id, value, deleteAfterMs, holder } = next
      const isInsert = version === undefined
      await Promise.all([
        // A holder may still release its lease in a collection that has become unsafe.
        (holder || isInsert) && guard.assertSafe(isInsert, signal),
        // The first write of the standby thread, or after an adoption, is for a lease that is held already.
        (grants.has(next) || isInsert) && index.assertHarmless(signal),
      ])
      const _id = keyHash(key)
      const entry = { ns: sha256(key.namespace), version: id, value, deleteAfter: new Date(deleteAfterMs) }
      const change = isInsert
        ? { query: { _id }, update: { $setOnInsert: entry }, upsert: true }
        : { query: { _id, version }, update: { _id, ...entry } }
      // Unlike insert and update, this command can return the server's time.
      const command = { findAndModify: collection, ...change, new: true, fields: { version: 1, now: '$$NOW' } }
      // A conflict also waits for the write concern, so the next read sees the write that won.
      const sending = send({ ...command, writeConcern: WRITE_CONCERN }, signal, undefined, report?.repeated)
      const reply = await sending.catch(rejectUnlessConflict)
      if (reply?.value?.version !== id) return false
      report?.written(id, Number(reply.value.now))
      if (isInsert) index.ensure()
      if (isInsert) identifying ??= commands.inBackground(BACKGROUND.timeoutMs, identify)
      return true
    },
    list: (namespace, signal, filter) => listEntries(query, clock, collection, namespace, filter, signal),
    check: (signal) => findProblems(commands, db, collection, signal),
    onWarning: warnings.subscribe,
    async close() {
      // A short-lived process would otherwise never create the index.
      if (index.creation) await finishWithin(clock, BACKGROUND.finishMs, Promise.all([index.creation, identifying]))
      commands.close()
    },
  }
}

function rejectUnlessConflict(error: unknown): undefined {
  if (codeOf(error) !== CODES.duplicateKey) throw error
  const errmsg = errorMessage(error)
  // Another unique index would reject every attempt.
  if (/ index: (?!_id_ )/.test(errmsg))
    throw markPermanent(new Error(`${errmsg}. Give holdfast a collection of its own`))
  return undefined
}
