import { setTimeout } from 'node:timers/promises'
import { schedule } from 'holdfast/cron'
import { getLeases } from './leases.js'

/** A grace period of 30 s must also cover one TTL for a job that ignores its signal, and the requests in flight. */
const DRAIN_MS = Number(process.env.DRAIN_MS ?? 15_000)

export async function startJobs() {
  const leases = await getLeases()
  await leases.check()
  // For a nightly job, pass { cron: '30 2 * * *', timeZone: 'Europe/Berlin' }.
  const jobs = [schedule(leases, 'report', { cron: '*/2 * * * * *' }, report)]

  beforeShutdown(async () => {
    // Requests still need the leases, so close() is only for aborting a job that takes too long.
    // It aborts every lease in the process, including those of requests, and later attempts to take a lock fail.
    // If you have a leader election, call its stop() here too.
    const timeout = setTimeout(DRAIN_MS, 'timeout', { ref: false })
    const result = await Promise.race([Promise.all(jobs.map((job) => job.stop())), timeout])
    if (result === 'timeout') await leases.close()
  })
}

async function report({ signal }, { plannedAt }) {
  console.log(`start ${plannedAt.toISOString()}`)
  await setTimeout(1_000, undefined, { signal }) // The job goes here.
  console.log(`end ${plannedAt.toISOString()}`)
}

/**
 * Delays the signal handlers of Next.js, which finish the requests and after() callbacks, and then exit.
 *
 * Do not set the environment variable NEXT_MANUAL_SIG_HANDLE. It turns those handlers off, so the process would not
 * exit.
 */
function beforeShutdown(drain) {
  for (const signal of ['SIGTERM', 'SIGINT']) {
    const handlers = process.listeners(signal)
    process.removeAllListeners(signal).on(signal, async () => {
      await drain().catch(console.error)
      for (const handler of handlers) handler(signal)
    })
  }
}
