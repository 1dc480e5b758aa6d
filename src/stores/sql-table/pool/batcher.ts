import type { TableDialect } from '../dialect.js'
import type { Connections } from './connections.js'

/** How often a growing queue is cleared of the requests that are no longer wanted. */
const SWEEP_MS = 1_000

export interface BatchPolicy<Request, Result> {
  /** Returns one result per request, in order. */
  send(dialect: TableDialect, batch: readonly Request[]): Promise<readonly Result[]>
  /** Requests with the same ID go into separate batches. */
  idOf?(request: NoInfer<Request>): string
  readonly maxSize: number
  /** The number of batches in flight. Default 2. */
  readonly concurrency?: number
  readonly isRenewal?: boolean
  readonly isForHolder?: boolean
  /** Whether the commit may wait for a synchronous standby. */
  readonly isWrite?: boolean
  /** The minimum time since the previous batch, in which requests accumulate. */
  gapMs?(first: Request): number
}

export interface Submission {
  readonly timeoutMs?: number | undefined
  /** Puts the request in a smaller batch, with other requests that have the same limit. */
  readonly maxSize?: number | undefined
  /** Runs while the request is queued and just before it is sent, and drops it by throwing. */
  assertWanted?(): void
  /** Runs when the request has been put in a batch. */
  onSend?(): void
}

interface Queued<Request, Result> {
  readonly request: Request
  readonly id: string | undefined
  readonly submission: Submission
  resolve(result: Result): void
  reject(error: unknown): void
}

export type Submit<Request, Result> = PoolBatcher<Request, Result>['submit']

/** Has a second queue for the requests that may use the extra connection, so that they wait behind no others. */
export function twoQueues<Request, Result>(
  connections: Connections,
  policy: BatchPolicy<Request, Result>,
  isForHolder: (request: Request) => boolean | undefined,
): Submit<Request, Result> {
  const ordinary = new PoolBatcher(connections, policy)
  const forHolders = new PoolBatcher(connections, { ...policy, isForHolder: true })
  return (request, submission) => (isForHolder(request) ? forHolders : ordinary).submit(request, submission)
}

/**
 * Combines requests into few statements. A batch is formed only when a connection is ready for it, so batches grow as
 * the server gets slower.
 */
export class PoolBatcher<Request, Result> {
  readonly #connections: Connections
  readonly #policy: BatchPolicy<Request, Result>
  readonly #queue = new Set<Queued<Request, Result>>()
  #inFlight = 0
  /** Set while a batch is waiting for its connection. */
  #next: object | undefined
  #sentAt = Number.NEGATIVE_INFINITY
  #sweptAt = Number.NEGATIVE_INFINITY

  constructor(connections: Connections, policy: BatchPolicy<Request, Result>) {
    this.#connections = connections
    this.#policy = policy
  }

  submit(request: Request, submission: Submission = {}): Promise<Result> {
    return new Promise((resolve, reject) => {
      if (this.#queue.size > 0) this.#sweep()
      this.#queue.add({ request, id: this.#policy.idOf?.(request), submission, resolve, reject })
      this.#schedule()
    })
  }

  #sweep(): void {
    const now = this.#connections.clock.now()
    if (now < this.#sweptAt + SWEEP_MS) return
    this.#sweptAt = now
    for (const item of this.#queue) if (rejectIfUnwanted(item)) this.#queue.delete(item)
  }

  #schedule(): void {
    const { concurrency = 2, gapMs } = this.#policy
    if (this.#next || this.#inFlight >= concurrency) return
    const [first] = this.#queue
    if (!first) return
    const { clock } = this.#connections
    const flush = () => void this.#flush(flush, first.submission.timeoutMs)
    this.#next = flush
    this.#inFlight++
    const delayMs = this.#sentAt + (gapMs?.(first.request) ?? 0) - clock.now()
    if (delayMs > 0) clock.timer(delayMs, flush, { keepAlive: true })
    else queueMicrotask(flush)
  }

  async #flush(ticket: object, timeoutMs: number | undefined): Promise<void> {
    let batch: Queued<Request, Result>[] = []
    const scheduleNext = () => {
      if (this.#next === ticket) this.#next = undefined
      this.#schedule()
    }
    const task = {
      isRenewal: this.#policy.isRenewal,
      isForHolder: this.#policy.isForHolder,
      timeoutMs,
      run: async (dialect: TableDialect) => {
        batch = this.#takeBatch()
        this.#sentAt = this.#connections.clock.now()
        scheduleNext()
        const timeouts = batch.flatMap(({ submission }) => submission.timeoutMs ?? [])
        if (timeouts.length > 0) task.timeoutMs = Math.min(...timeouts)
        const requests = batch.map(({ request }) => request)
        if (batch.length === 0) return []
        const send = () => this.#policy.send(dialect, requests)
        return this.#policy.isWrite ? this.#connections.stalledCommits.guard(dialect, send) : send()
      },
      onVacated: () => {
        this.#inFlight--
        scheduleNext()
      },
    }
    try {
      const results = await this.#connections.run(task)
      for (const [i, result] of results.entries()) batch[i]?.resolve(result)
    } catch (error) {
      for (const { reject } of batch) reject(error)
    }
  }

  #takeBatch(): Queued<Request, Result>[] {
    const batch = new Map<unknown, Queued<Request, Result>>()
    let limit: number | undefined
    for (const item of this.#queue) {
      if (batch.size === limit) break
      const maxSize = item.submission.maxSize ?? this.#policy.maxSize
      if (batch.has(item.id) || maxSize !== (limit ?? maxSize)) continue
      this.#queue.delete(item)
      if (rejectIfUnwanted(item)) continue
      item.submission.onSend?.()
      batch.set(item.id ?? item, item)
      limit = maxSize
    }
    return [...batch.values()]
  }
}

function rejectIfUnwanted({ submission, reject }: Pick<Queued<unknown, unknown>, 'submission' | 'reject'>): boolean {
  try {
    submission.assertWanted?.()
    return false
  } catch (error) {
    reject(error)
    return true
  }
}
