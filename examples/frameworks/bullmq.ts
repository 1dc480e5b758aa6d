/** Keeps an account locked from the moment that its export is queued until a BullMQ worker has finished it. */
import { type ConnectionOptions, type Queue, UnrecoverableError, Worker } from 'bullmq'
import { type Lease, LeaseLostError, type Leases } from 'holdfast'

interface ExportJob {
  readonly account: string
  /** A secret: any process that can read it and reach the store can take the lease. */
  readonly token: string
}

/**
 * Returns false if an export of the account is already queued or running.
 *
 * A lease can be passed only once, so BullMQ's own retries of the job cannot get it. To retry a failed job, call this
 * function again.
 */
export async function enqueueExport(leases: Leases, queue: Queue<ExportJob>, account: string): Promise<boolean> {
  // The TTL must cover the time in the queue. On Redis, more than 30 s needs the store's maxTtlMs.
  await using lease = await leases.tryAcquire(`export:${account}`, { ttlMs: 30_000 })
  if (!lease) return false
  // If add() fails, the job may still have been queued. Otherwise the lease expires.
  await queue.add('export', { account, token: await lease.detach() })
  return true
}

export async function exportWorker(
  leases: Leases,
  connection: ConnectionOptions,
  exportAccount: (account: string, lease: Lease) => Promise<void>,
): Promise<Worker<ExportJob>> {
  // A worker that cannot use the store would fail every job that it takes.
  await leases.check()
  const processJob = async ({ data }: { data: ExportJob }) => {
    // The heartbeat takes over from here, so a short TTL frees the key sooner if this worker dies.
    await using lease = await leases.adopt(data.token, { ttlMs: 10_000 }).catch((error) => {
      // The lease has expired, or this is a second delivery. A retry could not adopt it either.
      throw error instanceof LeaseLostError ? new UnrecoverableError(error.message) : error
    })
    await exportAccount(data.account, lease)
    lease.assertHeld()
  }
  return new Worker<ExportJob>('exports', processJob, { connection })
}
