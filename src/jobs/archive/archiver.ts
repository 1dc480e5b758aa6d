/** Copies entries from histories to their archives, in batches and in the background. */
import type { PatternHost } from '../../core/host.js'
import { type Clock, sleep } from '../../runtime/environment.js'
import { backoff } from '../../util/backoff.js'
import { type HistoryRecord, MAX_RUNS } from '../history/record.js'
import type { SideRecords } from '../side-records.js'
import { DEFAULT_RETAIN_MS, MAX_RETAIN_MS } from '../slot-record.js'
import type { Tasks } from '../tasks.js'
import {
  type Archive,
  archiveRecord,
  encodeArchive,
  endedRuns,
  NO_ARCHIVE,
  parseArchive,
  type StoredMessage,
  withHistory,
  withMessage,
} from './format.js'

/** Each entry is copied twice, so one failed write loses nothing. A key with fewer runs has no archive. */
const BATCH = MAX_RUNS / 2
/** Jobs that are due together also end together, while others are still starting. */
const MAX_WRITERS = 16
const MAX_WAITING = 10_000
/** The next batch does not repeat a message, so a message gets further tries, for about five minutes. */
const RETRY = { baseMs: 1_000, capMs: 60_000, tries: 12 }

interface ArchiverOwner {
  readonly host: PatternHost
  readonly tasks: Tasks
  readonly sideRecords: SideRecords
  readonly clock: Clock
  readonly isClosed: boolean
  peek(key: string): Promise<HistoryRecord>
  track(write: Promise<unknown>): void
  warn(error: unknown): void
}

interface Addition {
  readonly record: HistoryRecord
  readonly message: StoredMessage | undefined
  /** How often the message could not be stored. */
  readonly tries: number
}

/** Returns whether a batch is full. If so, it marks the history, whose writer must then call `Archiver.add`. */
export function claimBatch(record: HistoryRecord): boolean {
  const added = endedRuns(record).filter(({ order }) => order > (record.archived ?? 0))
  if (added.length >= BATCH) record.archived = added[0]?.order
  return added.length >= BATCH
}

export class Archiver {
  readonly #jobs: ArchiverOwner
  readonly #waiting = new Map<string, Addition[]>()
  readonly #writing = new Set<string>()
  /** The latest message of each key that is waiting for another try. */
  readonly #unsaved = new Map<string, Addition>()

  constructor(jobs: ArchiverOwner) {
    this.#jobs = jobs
  }

  async peek(key: string): Promise<Archive> {
    return parseArchive(key, await this.#jobs.sideRecords.peek(archiveRecord(key)))
  }

  add(record: HistoryRecord, message?: StoredMessage, tries = 0): void {
    if (this.#waiting.size >= MAX_WAITING) return
    if (message) this.#unsaved.delete(record.key)
    const earlier = this.#waiting.get(record.key) ?? []
    this.#waiting.set(record.key, [...earlier.slice(-MAX_RUNS), { record, message, tries }])
    if (this.#writing.size < MAX_WRITERS) this.#jobs.track(this.#writeWaiting())
  }

  /** Clearing the history only hides the archive, whose message can be a secret. */
  async erase(key: string): Promise<void> {
    this.#waiting.delete(key)
    this.#unsaved.delete(key)
    const values = await this.#jobs.sideRecords.peek(archiveRecord(key))
    if (values.length > 0) await this.#rewrite(key, DEFAULT_RETAIN_MS, () => NO_ARCHIVE)
  }

  #take(): [string, Addition[]] | undefined {
    for (const entry of this.#waiting) if (!this.#writing.has(entry[0]) && this.#waiting.delete(entry[0])) return entry
    return undefined
  }

  async #writeWaiting(): Promise<void> {
    for (let next = this.#take(); next; next = this.#take()) {
      const [key, additions] = next
      const apply = (archive: Archive, { record, message }: Addition) =>
        message ? withMessage(archive, record, message) : withHistory(archive, record)
      // The archive must last until the next batch.
      const retainMs = Math.min(BATCH * Math.max(...additions.map(({ record }) => record.retainMs)), MAX_RETAIN_MS)
      this.#writing.add(key)
      await this.#rewrite(key, retainMs, (archive) => additions.reduce(apply, archive)).catch((error) => {
        if (this.#jobs.isClosed) return
        this.#jobs.warn(error)
        const unsaved = additions.findLast(({ message }) => message)
        const isReplaced = this.#waiting.get(key)?.some(({ message }) => message)
        if (unsaved && !isReplaced && this.#unsaved.size < MAX_WAITING) void this.#retry(key, unsaved)
      })
      this.#writing.delete(key)
    }
  }

  /** Does not keep the process running. It reads the history first, in case that was cleared meanwhile. */
  async #retry(key: string, unsaved: Addition): Promise<void> {
    const { clock, host, tasks } = this.#jobs
    const isWanted = () => !tasks.signal.aborted && this.#unsaved.get(key) === unsaved
    this.#unsaved.set(key, unsaved)
    for (let { tries } = unsaved; tries < RETRY.tries && isWanted(); tries++) {
      await sleep(clock, backoff(tries, host.settings.environment.random.next(), RETRY), { signal: tasks.signal })
      const record = isWanted() && (await this.#jobs.peek(key).catch(() => undefined))
      if (!record) continue
      if (isWanted() && record.cleared <= unsaved.record.cleared) this.add(record, unsaved.message, tries + 1)
      break
    }
    if (this.#unsaved.get(key) === unsaved) this.#unsaved.delete(key)
  }

  #rewrite(key: string, retainMs: number, change: (archive: Archive) => Archive): Promise<void> {
    return this.#jobs.sideRecords.rewrite(archiveRecord(key), (values) => {
      const archive = parseArchive(key, values, true)
      const order = Math.max(archive.order + 1, Math.floor(this.#jobs.clock.wall()))
      return { value: encodeArchive({ ...change(archive), order }), retainMs }
    })
  }
}
