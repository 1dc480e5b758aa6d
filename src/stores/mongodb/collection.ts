/** Refuses the kinds of collection that cannot keep one document for each key. */
import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type { Finding } from '../../store.js'
import { unlessAborted } from '../../util/cancellation.js'
import { errorMessage } from '../../util/error-message.js'
import { isPermanent, markPermanent } from '../../util/permanent-error.js'
import type { Commands } from './commands.js'
import { CODES, codeOf } from './errors.js'

/** A collection can be converted or replaced while the store uses it. */
const CHECK = { everyMs: 60_000, timeoutMs: 10_000 }
const PROBLEMS: Readonly<Record<string, string>> = {
  capped: 'is capped, so the server can evict a held lease',
  timeseries: 'is a time series, whose _id is not unique, so a key can have two holders',
  view: 'is a view, which cannot be written',
}

interface Description {
  readonly type?: string
  readonly options?: { readonly capped?: boolean }
}

async function kindOf(commands: Commands, name: string, signal: AbortSignal): Promise<string> {
  const describe = async (options: object) => {
    const command = { listCollections: 1, filter: { name }, ...options }
    return (await commands.send<{ cursor: { firstBatch: Description[] } }>(command, signal)).cursor.firstBatch[0]
  }
  try {
    const { type = 'collection', options } = (await describe({})) ?? {}
    return options?.capped ? 'capped' : type
  } catch (error) {
    if (!isRefusal(error)) throw error
  }
  // These commands need only the find privilege. Only a capped collection can have a tailable cursor.
  const found = await describe({ nameOnly: true, authorizedCollections: true })
  if (found?.type !== 'collection') return found?.type ?? 'collection'
  return commands.send({ explain: { find: name, tailable: true }, verbosity: 'queryPlanner' }, signal).then(
    () => 'capped',
    (error) => (/non.capped/.test(errorMessage(error)) ? 'collection' : Promise.reject(error)),
  )
}

const isRefusal = (error: unknown): boolean =>
  [error, (error as Error).cause].some((each) => CODES.refused.includes(codeOf(each) as number))

/** Returns what is wrong with the collection, if anything. */
export async function judgeCollection(
  commands: Commands,
  database: string,
  collection: string,
  signal: AbortSignal,
): Promise<Finding | undefined> {
  const name = `${database}.${collection}`
  try {
    const problem = PROBLEMS[await kindOf(commands, collection, signal)]
    if (!problem) return undefined
    return { level: 'unsafe', message: `${name} ${problem}; use an ordinary collection, or let holdfast create one` }
  } catch (error) {
    if (!isRefusal(error)) throw error
    const message = `could not check whether ${name} is capped, which is unsafe; grant the listCollections privilege`
    return { level: 'warning', message }
  }
}

/** Keeps the verdict for the store's writes. */
export class CollectionGuard {
  readonly #judge: (signal: AbortSignal) => Promise<Finding | undefined>
  readonly #commands: Commands
  readonly #clock: Clock
  #passedAt: number | undefined
  #hasFailed = false
  #running: Promise<void> | undefined

  constructor(commands: Commands, database: string, collection: string, clock: Clock) {
    this.#judge = (signal) => judgeCollection(commands, database, collection, signal)
    this.#commands = commands
    this.#clock = clock
  }

  /**
   * Only the first insert waits for a check. An update is conditional on the version of an existing entry, so it cannot
   * create a second holder in any kind of collection.
   * @throws StoreUnsafeError unless the collection can hold leases.
   */
  async assertSafe(isInsert: boolean, signal: AbortSignal): Promise<void> {
    if (this.#passedAt !== undefined) {
      if (this.#clock.now() - this.#passedAt >= CHECK.everyMs) this.#check().catch(() => {})
      return
    }
    if (!isInsert && !this.#hasFailed) return
    try {
      await unlessAborted(this.#check(), signal)
    } catch (error) {
      if (error instanceof StoreUnsafeError || isPermanent(error)) throw error
      throw new StoreError(`could not check the collection: ${errorMessage(error)}`, 'none', { cause: error })
    }
  }

  /** A check outlives the call that started it, whose timeout may cover no more than a read and a write. */
  #check(): Promise<void> {
    this.#running ??= new Promise<Finding | undefined>((resolve, reject) =>
      this.#commands
        .inBackground(CHECK.timeoutMs, (signal) => this.#judge(signal).then(resolve, reject))
        .then(() => reject(new Error('the store is closed'))),
    )
      .then((finding) => {
        this.#hasFailed = finding?.level === 'unsafe'
        this.#passedAt = this.#hasFailed ? undefined : this.#clock.now()
        if (finding?.level === 'unsafe') throw markPermanent(new StoreUnsafeError(`MongoDB: ${finding.message}`))
      })
      .finally(() => {
        this.#running = undefined
      })
    return this.#running
  }
}
