import { ServerError } from './errors.js'
import { type BatchableWrite, multi, type Request } from './messages.js'

interface PendingRequest<T = unknown> {
  readonly request: Request<T>
  resolve(value: T): void
  reject(error: unknown): void
}
/** Limits of one batch. By default a server accepts messages up to 1 MiB. */
const MAX = { writes: 256, bytes: 256 * 1024 }

/**
 * Combines the writes of one tick into a `multi`, which the ensemble commits and logs once, and sends them ahead of
 * that tick's other requests. If one write is rejected, the whole `multi` is rolled back and each is resent alone.
 */
export class Batcher {
  readonly #send: <T>(request: Request<T>) => Promise<T>
  #pending: PendingRequest[] = []

  constructor(send: <T>(request: Request<T>) => Promise<T>) {
    this.#send = send
  }

  send<T>(request: Request<T>): Promise<T> {
    return new Promise<unknown>((resolve, reject) => {
      if (this.#pending.push({ request, resolve, reject }) === 1) process.nextTick(() => this.#flush())
    }) as Promise<T>
  }

  #flush(): void {
    const pending = this.#pending
    this.#pending = []
    for (const batch of splitIntoBatches(pending.filter(({ request }) => request.write))) this.#sendBatch(batch)
    for (const each of pending) if (!each.request.write) this.#sendAlone(each)
  }

  #sendAlone({ request, resolve, reject }: PendingRequest): void {
    this.#send(request).then(resolve, reject)
  }

  #sendBatch(batch: readonly PendingRequest[]): void {
    const [first] = batch
    if (first && batch.length === 1) return this.#sendAlone(first)
    this.#send(multi(batch.map(({ request }) => request.write as BatchableWrite<unknown>))).then(
      (values) => {
        for (const [index, { resolve }] of batch.entries()) resolve(values[index])
      },
      (error) => {
        const wasRolledBack = error instanceof ServerError && error.hadNoEffect
        for (const each of batch) wasRolledBack ? this.#sendAlone(each) : each.reject(error)
      },
    )
  }
}

/** Splits writes into batches, preserving their order. */
function splitIntoBatches(pending: readonly PendingRequest[]): PendingRequest[][] {
  const all: PendingRequest[][] = []
  let [batch, bytes]: [PendingRequest[], number] = [[], 0]
  const parentPaths = new Set<string>()
  for (const each of pending) {
    const { body, write } = each.request
    const hasSameParent = write?.parentPath !== undefined && parentPaths.has(write.parentPath)
    if (all.length === 0 || hasSameParent || batch.length === MAX.writes || bytes + body.length > MAX.bytes) {
      ;[batch, bytes] = [[], 0]
      parentPaths.clear()
      all.push(batch)
    }
    batch.push(each)
    bytes += body.length
    if (write?.parentPath !== undefined) parentPaths.add(write.parentPath)
  }
  return all
}
