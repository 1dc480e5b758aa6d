/** A worker's part in the schedule workload: it is one replica of the job, and passes on what holdfast reports. */

import { LeaseError } from '../../../src/errors.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import type { Leases } from '../../../src/leases.js'
import { errorMessage } from '../../../src/util/error-message.js'
import { delay } from '../time.js'
import type { Section } from './protocol.js'
import { reportStoreError, send } from './serve.js'

const KEY = 'schedule'
/** The history keeps only its latest entries, so it is read throughout the run. */
const READ_EVERY_MS = 2_000

function report({ slot, outcome, count = 1 }: { slot: unknown; outcome: string; count?: number | undefined }): void {
  if (slot instanceof Date) send({ type: 'reported', slot: slot.getTime(), count, outcome })
}

export class Replica {
  readonly #leases: Leases
  readonly #cron: string

  constructor(leases: Leases, periodMs: number) {
    this.#leases = leases
    this.#cron = `*/${periodMs / 1_000} * * * * *`
    leases.observeJobs(report)
  }

  async run(section: Section, signal: AbortSignal): Promise<void> {
    const onError = (error: unknown) =>
      send({ type: 'error', message: errorMessage(error), expected: error instanceof LeaseError })
    const job = schedule(this.#leases, KEY, { cron: this.#cron, signal, onError }, (lease, { plannedAt }) =>
      section(lease, plannedAt.getTime()),
    )
    for (; !signal.aborted; await delay(READ_EVERY_MS, signal))
      await this.#leases.history(KEY).then((status) => status?.runs.forEach(report), reportStoreError)
    await job.stop()
  }

  /** The store would otherwise list the job as overdue for years. Every worker tries, so a failure does no harm. */
  async retire(): Promise<void> {
    await this.#leases.clearHistory(KEY).catch(reportStoreError)
  }
}
