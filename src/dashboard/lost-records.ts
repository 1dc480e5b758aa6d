/** Finds the losses that a store does not report, such as a flush, by comparing each read with the earlier ones. */
import { EVENTS, type Horizon, NOTICE_MS } from '../display/horizon.js'
import { isScheduled } from '../display/job-reasons.js'
import { unresolvedProblem } from '../display/undone.js'
import type { JobStatus, LeaseError } from '../index.js'
import type { Mark } from '../jobs/marks.js'
import type { Survey } from '../jobs/survey.js'

const READS_AT_ONCE = 32

type LostPart = 'history' | 'pause'

interface Seen {
  readonly mark: Mark
  readonly problem: JobStatus['problem']
  /** Whether the job had a problem, a pause or a schedule. The others may be thousands of keys that were used once. */
  readonly isNotable: boolean
}

/** `mark` and `problem` are from the last read before the loss. */
export interface Loss extends Seen {
  readonly part: LostPart
  readonly noticedAt: number
}

/** Returns the most that can be said of jobs that have no problem. */
export function describeHorizon({ cause, at }: Horizon, jobs: readonly JobStatus[]): string {
  const hasFailed = jobs.some(({ lastFailure: run }) => Number(run?.endedAt ?? run?.startedAt) >= at)
  return `${hasFailed ? 'No unresolved failures' : 'Nothing has failed'} since the store ${EVENTS[cause]}`
}

/** Returns what the store had at `before` and lacks `now`. A later run, pause or clearing replaces what was lost. */
function findLostPart(before: Mark, now: Mark, noticedAt = now.readAt): LostPart | undefined {
  if (noticedAt >= before.keptUntil || now.cleared > before.cleared) return undefined
  const { pause } = before
  // The newer pause has the earlier time if its host's clock is behind.
  const hasNewerPause = pause && (now.earlierPauses.includes(pause.id) || Number(now.pause?.from) > pause.from)
  const isDue = before.isPaused && now.readAt < (pause?.until ?? Number.POSITIVE_INFINITY)
  if (isDue && !hasNewerPause && now.pause?.id !== pause?.id) return 'pause'
  const isBehind = now.lastRun < before.lastRun && now.floor <= before.floor
  return isBehind || (now.isEmpty && !before.isEmpty) ? 'history' : undefined
}

export class LostRecords {
  /** When the latest loss was noticed. It stays when a later run or pause has replaced what was lost. */
  noticedAt = Number.NEGATIVE_INFINITY
  readonly #seen = new Map<string, Seen>()
  readonly #losses = new Map<string, Loss>()
  readonly #readMark: (key: string) => Promise<Mark>

  constructor(readMark: (key: string) => Promise<Mark>) {
    this.#readMark = readMark
  }

  /** Returns all current losses. `items` may include jobs that the listing lacks, and that therefore have no mark. */
  async compare({ readAt, items, marks, unchecked }: Omit<Survey, 'isTruncated'>): Promise<ReadonlyMap<string, Loss>> {
    const jobs = new Map(items.map((job) => [job.key, job]))
    const skipped = new Set(unchecked.map(({ key }) => key))
    const doubtful: string[] = []
    for (const key of new Set([...this.#seen.keys(), ...jobs.keys()])) {
      const [seen, loss, mark] = [this.#seen.get(key), this.#losses.get(key), marks.get(key)]
      if (mark && (!seen || loss || !findLostPart(seen.mark, mark))) this.#update(key, mark, jobs.get(key))
      else if (jobs.has(key)) doubtful.push(key)
      else if (readAt >= (loss ? loss.noticedAt + NOTICE_MS : (seen?.mark.keptUntil ?? 0))) this.#forget(key)
      // A job that is still gone, or a key that still looks healthy, is not worth further reads.
      else if (skipped.has(key) ? loss || seen?.isNotable : !loss) doubtful.push(key)
    }
    // A listing takes time, so it can be older than what another has seen.
    for (let index = 0; index < doubtful.length; index += READS_AT_ONCE)
      await Promise.all(doubtful.slice(index, index + READS_AT_ONCE).map((key) => this.#check(key, jobs.get(key))))
    return new Map(this.#losses)
  }

  /** Checks a job that was read by itself. Only the list adds jobs, because a visitor can ask for any key. */
  async of(job: JobStatus): Promise<Loss | undefined> {
    if (this.#seen.has(job.key)) await this.#check(job.key, job)
    return this.#losses.get(job.key)
  }

  async #check(key: string, job: JobStatus | undefined): Promise<void> {
    const seen = this.#seen.get(key)
    try {
      const mark = await this.#readMark(key)
      // A read that has ended meanwhile may be newer than this one.
      if (this.#seen.get(key) === seen) this.#update(key, mark, job)
    } catch (error) {
      // The job's own row reports these.
      if (!['ERR_LEASE_BAD_RECORD', 'ERR_LEASE_UNSUPPORTED'].includes((error as LeaseError).code)) throw error
      this.#forget(key)
    }
  }

  #forget(key: string): void {
    this.#seen.delete(key)
    this.#losses.delete(key)
  }

  #update(key: string, mark: Mark, job: JobStatus | undefined): void {
    const seen = this.#seen.get(key)
    const noticedAt = this.#losses.get(key)?.noticedAt ?? mark.readAt
    const part = seen && findLostPart(seen.mark, mark, noticedAt)
    if (part && mark.readAt < noticedAt + NOTICE_MS) {
      this.#losses.set(key, { ...seen, part, noticedAt })
      this.noticedAt = Math.max(this.noticedAt, noticedAt)
      return
    }
    this.#forget(key)
    if (!job) return
    const problem = unresolvedProblem(job)
    this.#seen.set(key, { mark, problem, isNotable: !!problem || !!job.pause || isScheduled(job) })
  }
}
