/** The TTL index that deletes unused entries, and no other document of the collection. */
import { isDeepStrictEqual } from 'node:util'
import { StoreError, StoreUnsafeError } from '../../errors.js'
import { unlessAborted } from '../../util/cancellation.js'
import { errorMessage } from '../../util/error-message.js'
import { isPermanent, markPermanent } from '../../util/permanent-error.js'
import type { Warn } from '../../util/warnings.js'
import type { Commands } from './commands.js'
import { CODES, codeOf } from './errors.js'

/** No application keeps its documents under this name. */
export const DEFAULT_COLLECTION = 'holdfast_leases'

/** The range selects the values that begin with `{"v":`, because a partial index cannot have a regular expression. */
const IS_ENTRY = { ns: { $type: 'string' }, version: { $type: 'string' }, value: { $gt: '{"v":', $lt: '{"v";' } }
const collation = { locale: 'simple' }
const OPTIONS = { expireAfterSeconds: 0, partialFilterExpression: IS_ENTRY, collation }
/** Releases up to 0.9.5 create this index. Its successor keeps the name, so that they cannot add it beside that one. */
const BROAD_INDEX = { name: 'deleteAfter_1', key: { deleteAfter: 1 }, expireAfterSeconds: 0 }
const { name: NAME, key: KEY } = BROAD_INDEX
const TIMEOUT_MS = { creation: 30_000, check: 5_000, search: 1_000 }

interface Index {
  readonly name: string
  readonly key: object
  readonly expireAfterSeconds?: number
  readonly partialFilterExpression?: object
}

export function indexAdvice(collection: string, isBlocked: boolean): string {
  const target = `db.getCollection(${JSON.stringify(collection)})`
  const create = `run ${target}.createIndex({ deleteAfter: 1 }, ${JSON.stringify(OPTIONS)})`
  if (!isBlocked) return `To create the index, ${create}`
  return `Unless your application needs it, drop the index that has the same key or the name ${NAME}, and ${create}`
}

/**
 * `blocked` means that another index has its name or its key, so that the store cannot create it. `broad` is the index
 * of earlier releases, in a collection that an application may share.
 */
export async function findTtlIndex(
  commands: Commands,
  collection: string,
  signal: AbortSignal,
): Promise<'present' | 'broad' | 'absent' | 'blocked'> {
  const { cursor } = await commands.send<{ cursor: { firstBatch: Index[] } }>({ listIndexes: collection }, signal)
  const indexes = cursor.firstBatch
  const isBroad = ({ name, key, expireAfterSeconds, partialFilterExpression }: Index) =>
    !partialFilterExpression && isDeepStrictEqual({ name, key, expireAfterSeconds }, BROAD_INDEX)
  if (collection !== DEFAULT_COLLECTION && indexes.some(isBroad)) return 'broad'
  if (indexes.some((index) => 'deleteAfter' in index.key && index.expireAfterSeconds !== undefined)) return 'present'
  return indexes.some(({ name, key }) => name === NAME || isDeepStrictEqual(key, KEY)) ? 'blocked' : 'absent'
}

/**
 * An application's own index can look the same as a broad one, so it is replaced only if it is known to cover nothing
 * but entries. If it covers other documents, only the user can tell whether they should be deleted.
 */
export async function judgeBroadIndex(
  commands: Commands,
  database: string,
  collection: string,
  signal: AbortSignal,
): Promise<{ readonly isReplaceable: boolean; readonly problem?: string }> {
  const filter = { deleteAfter: { $type: 'date' }, $nor: [IS_ENTRY] }
  const search = { find: collection, filter, collation, projection: { _id: 1 }, limit: 1, maxTimeMS: TIMEOUT_MS.search }
  const reply = await commands.send<{ cursor: { firstBatch: unknown[] } }>(search, signal).catch(() => undefined)
  if (!reply?.cursor.firstBatch.length) return { isReplaceable: reply !== undefined }
  const problem =
    `the TTL index ${NAME} of ${database}.${collection} deletes documents that are not holdfast's when their ` +
    'deleteAfter has passed. If they should stay, drop that index, and holdfast creates one for its own documents. ' +
    'If the index is yours, create it again under another name'
  return { isReplaceable: false, problem }
}

export class TtlIndex {
  /** Settles when the latest attempt to create the index has ended. */
  creation: Promise<void> | undefined
  readonly #commands: Commands
  readonly #database: string
  readonly #collection: string
  readonly #location: string
  readonly #warn: Warn
  #isAccepted: boolean
  #isReplaceable = false
  #checking: Promise<string | undefined> | undefined

  constructor(commands: Commands, database: string, collection: string, location: string, warn: Warn) {
    this.#commands = commands
    this.#database = database
    this.#collection = collection
    this.#location = location
    this.#warn = warn
    this.#isAccepted = collection === DEFAULT_COLLECTION
  }

  /**
   * Once this has passed, it always does. A check that fails passes too, because a lease does not add to the harm.
   * @throws StoreUnsafeError if the index of an earlier release is deleting other documents.
   */
  async assertHarmless(signal: AbortSignal): Promise<void> {
    if (this.#isAccepted) return
    this.#checking ??= this.#check().finally(() => {
      this.#checking = undefined
    })
    const problem = await unlessAborted(this.#checking, signal).catch((cause: unknown) => {
      throw new StoreError("the check of the collection's indexes has not finished", 'none', { cause })
    })
    if (problem) throw markPermanent(new StoreUnsafeError(`MongoDB: ${problem}`))
  }

  /** Call this after an insert, which has created the collection. */
  ensure(): void {
    this.creation ??= this.#commands.inBackground(TIMEOUT_MS.creation, (signal) => this.#create(signal))
  }

  async #check(): Promise<string | undefined> {
    let problem: string | undefined
    await this.#commands.inBackground(TIMEOUT_MS.check, async (signal) => {
      if ((await findTtlIndex(this.#commands, this.#collection, signal)) !== 'broad') return
      const verdict = await judgeBroadIndex(this.#commands, this.#database, this.#collection, signal)
      this.#isReplaceable = verdict.isReplaceable
      problem = verdict.problem
    })
    this.#isAccepted = !problem
    if (this.#isReplaceable) this.ensure()
    return problem
  }

  async #create(signal: AbortSignal): Promise<void> {
    const [commands, collection] = [this.#commands, this.#collection]
    const create = () => commands.send({ createIndexes: collection, indexes: [{ ...BROAD_INDEX, ...OPTIONS }] }, signal)
    try {
      await create().catch(async (error: unknown) => {
        // The conflict shows that the user may create indexes, and that no other process has replaced this one.
        if (!this.#isReplaceable || !isConflict(error)) throw error
        this.#isReplaceable = false
        await commands.send({ dropIndexes: collection, index: NAME }, signal).catch(() => {})
        await create()
      })
    } catch (error) {
      if (!isPermanent(error) && !isConflict(error)) {
        this.creation = undefined
        return
      }
      // A user who may not list indexes learns of the other one only from the conflict.
      const isQuoted = /existing index: .*deleteAfter: 1.*expireAfterSeconds/is.test(errorMessage(error))
      const index = await findTtlIndex(commands, collection, signal).catch(() => isQuoted && 'present')
      if (index === 'present' || index === 'broad') return
      this.#warn(
        'HOLDFAST_PRUNE_FAILED',
        `The server refused to create a TTL index for ${this.#location}, so unused entries may accumulate. ` +
          indexAdvice(collection, index === 'blocked'),
      )
    }
  }
}

const isConflict = (error: unknown): boolean => CODES.indexConflict.includes(codeOf(error) as number)
