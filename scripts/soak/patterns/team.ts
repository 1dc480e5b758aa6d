/** The worker processes on one deployment, and the history of their leases. */
import type { Deployment } from '../../../src/torture/deployments/deployment.js'
import { now, until } from '../../../src/torture/time.js'
import { WorkerProcess } from '../../../src/torture/worker-process.js'
import type { Report, Task } from './worker.js'

export interface Hold {
  readonly worker: WorkerProcess
  readonly key: string
  readonly fence: bigint
  readonly slot: number | undefined
  readonly at: number
  validUntil: number
  readonly ends: number[]
}

/** The time until which the holder could rely on its lease. */
export const endOf = (hold: Hold): number => Math.min(hold.validUntil, hold.worker.killedAt ?? Infinity, ...hold.ends)

export class Team {
  readonly deployment: Deployment
  holds: Hold[] = []
  readonly #workers: WorkerProcess[] = []
  readonly #outcomes = new Map<WorkerProcess, string>()
  readonly #crashes: string[] = []

  constructor(deployment: Deployment) {
    this.deployment = deployment
  }

  /** Clears the history, and returns the indexes of `size` idle workers that have reached the store. */
  async prepare(size: number): Promise<number[]> {
    const indexes = Array.from({ length: size }, (_, index) => index)
    for (const index of indexes) if (!this.#workers[index]) await this.#spawn(index)
    const isReady = async (index: number) => (await this.perform(index, { type: 'ready' })) === 'ready'
    await Promise.all(indexes.map((index) => until('a worker is ready', () => isReady(index))))
    this.holds = []
    return indexes
  }

  async perform(index: number, task: Task): Promise<string> {
    const worker = this.#workers[index] as WorkerProcess
    this.#outcomes.delete(worker)
    // These workers have their own messages in addition to those of `holdfast torture`.
    worker.send(task as never)
    await until('a task ends', async () => this.#outcomes.has(worker) || worker.hasExited || this.#crashes.length > 0)
    this.assertHealthy()
    return this.#outcomes.get(worker) ?? 'killed'
  }

  async killAndReplace(index: number): Promise<void> {
    await this.#kill(this.#workers[index] as WorkerProcess)
    await this.#spawn(index)
  }

  assertHealthy(): void {
    if (this.#crashes.length > 0) throw new Error(`a worker failed: ${this.#crashes.splice(0).join('\n')}`)
  }

  async end(): Promise<void> {
    await Promise.all(this.#workers.splice(0).map((worker) => this.#kill(worker)))
  }

  async #kill(worker: WorkerProcess): Promise<void> {
    await worker.kill(now())
    await worker.proxy.close()
  }

  async #spawn(index: number): Promise<void> {
    const { urls, ttlMs } = this.deployment
    this.#workers[index] = await WorkerProcess.start({
      index,
      program: new URL('./worker.js', import.meta.url),
      args: [],
      config: { urls, ttlMs, namespace: 'patterns', label: `worker-${index}` },
      latencyMs: 0,
      route: (destination) => destination,
      onEvent: (worker, event) => this.#record(worker, event as Report),
      onExit: (worker, status) => worker.killedAt ?? this.#crashes.push(`exit status ${status}`),
    })
  }

  #record(worker: WorkerProcess, report: Report): void {
    const latest = this.holds.findLast((hold) => hold.worker === worker)
    if (report.type === 'began') this.holds.push({ ...report, worker, validUntil: report.at, ends: [] })
    else if (report.type === 'finished') this.#outcomes.set(worker, report.outcome)
    else if (report.type === 'crashed') this.#crashes.push(report.message)
    else if (report.type === 'ended') latest?.ends.push(report.at)
    else if (latest) latest.validUntil = report.until
  }
}
