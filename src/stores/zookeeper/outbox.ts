import { RefusedError } from './errors.js'
import { type Change, type Question, together } from './messages.js'

interface PendingRequest<T = unknown> {
  readonly question: Question<T>
  resolve(value: T): void
  reject(error: unknown): void
}
/** Limits of one batch. By default a server accepts messages up to 1 MiB. */
const MAX = { changes: 256, bytes: 256 * 1024 }

/**
 * Combines the writes of one tick into a `multi`, which the ensemble commits and logs once, and sends them ahead of
 * that tick's other requests. If one write is rejected, the whole `multi` is rolled back and each is resent alone.
 */
export class Outbox {
  readonly #send: <T>(question: Question<T>) => Promise<T>
  #pending: PendingRequest[] = []

  constructor(send: <T>(question: Question<T>) => Promise<T>) {
    this.#send = send
  }

  ask<T>(question: Question<T>): Promise<T> {
    return new Promise<unknown>((resolve, reject) => {
      if (this.#pending.push({ question, resolve, reject }) === 1) process.nextTick(() => this.#flush())
    }) as Promise<T>
  }

  #flush(): void {
    const pending = this.#pending
    this.#pending = []
    for (const batch of splitIntoBatches(pending.filter(({ question }) => question.change))) this.#sendBatch(batch)
    for (const each of pending) if (!each.question.change) this.#sendAlone(each)
  }

  #sendAlone({ question, resolve, reject }: PendingRequest): void {
    this.#send(question).then(resolve, reject)
  }

  #sendBatch(batch: readonly PendingRequest[]): void {
    const [first] = batch
    if (first && batch.length === 1) return this.#sendAlone(first)
    this.#send(together(batch.map(({ question }) => question.change as Change<unknown>))).then(
      (values) => {
        for (const [index, { resolve }] of batch.entries()) resolve(values[index])
      },
      (error) => {
        const wasRolledBack = error instanceof RefusedError && error.isCertain
        for (const each of batch) wasRolledBack ? this.#sendAlone(each) : each.reject(error)
      },
    )
  }
}

/** Splits writes into batches, preserving their order. */
function splitIntoBatches(pending: readonly PendingRequest[]): PendingRequest[][] {
  const all: PendingRequest[][] = []
  let [batch, bytes]: [PendingRequest[], number] = [[], 0]
  const folders = new Set<string>()
  for (const each of pending) {
    const { body, change } = each.question
    const hasSameParent = change?.folder !== undefined && folders.has(change.folder)
    if (all.length === 0 || hasSameParent || batch.length === MAX.changes || bytes + body.length > MAX.bytes) {
      ;[batch, bytes] = [[], 0]
      folders.clear()
      all.push(batch)
    }
    batch.push(each)
    bytes += body.length
    if (change?.folder !== undefined) folders.add(change.folder)
  }
  return all
}
