/** A node-cron task that runs once per scheduled time across all replicas. Needs node-cron 4.7 or later. */
import type { Lease, Leases } from 'holdfast'
import { runCoordinator } from 'holdfast/node-cron'
import cron from 'node-cron'

/** Rejects if the store cannot grant leases. Resolves to a function to call on shutdown. */
export async function scheduleReport(
  leases: Leases,
  schedule: string,
  report: (time: Date, lease: Lease) => Promise<void>,
) {
  await leases.check()
  const coordinator = runCoordinator(leases, cron)
  const task = cron.schedule(schedule, (context) => report(context.date, coordinator.leaseFor(context)), {
    name: 'report',
    distributed: true,
    runCoordinator: coordinator,
  })
  return async () => {
    await task.stop()
    await leases.close({ drainMs: 15_000 })
  }
}
