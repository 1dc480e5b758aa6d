import { type QueueStressOptions, type QueueStressReport, stressQueue } from '../../test/support/redis/queue-stress.js'

export const summary = '[seconds, 600]: the Redis wait queue: fairness, and random kills, pauses and cancellations'

const TTL_MS = 2_000

export async function run([seconds = '600']: readonly string[]): Promise<void> {
  const fair = { processes: 4, seconds: 20, ttlMs: TTL_MS }
  for (const waiters of [2, 16]) {
    const report = await runAndReport(`${4 * waiters} waiters in 4 processes`, { ...fair, waiters })
    if (report.outOfOrder.length > 0) throw new Error(report.outOfOrder.join('\n'))
    if (report.most > report.fewest * 1.2) throw new Error(`unfair: ${report.fewest} to ${report.most} grants each`)
    if (report.commandsPerGrant > 5) throw new Error(`too many commands per grant: ${report.commandsPerGrant}`)
  }
  const chaos = {
    processes: 4,
    waiters: 8,
    seconds: Number(seconds),
    ttlMs: TTL_MS,
    faultsPerSecond: 1,
    abortShare: 0.2,
  }
  const report = await runAndReport('killed, paused and cancelled at random', chaos)
  if (Math.max(report.longestStallMs, report.longestAfterDeathMs) > TTL_MS)
    throw new Error('the queue stalled for longer than the TTL of a queue entry')
}

async function runAndReport(what: string, options: QueueStressOptions): Promise<QueueStressReport> {
  const report = await stressQueue(options)
  const { grants, kills, pauses, aborts, most, fewest, commandsPerGrant, longestStallMs, longestAfterDeathMs } = report
  const { overlaps, fencesOutOfOrder, errors, left } = report
  console.log(
    `${what}, ${options.seconds} s: ${grants} grants, ${fewest} to ${most} per waiter, ` +
      `${commandsPerGrant.toFixed(2)} commands per grant; ` +
      `${kills} processes killed, ${pauses} paused, ${aborts} waits cancelled; ` +
      `longest stall ${longestStallMs.toFixed(0)} ms, ` +
      `or ${longestAfterDeathMs.toFixed(0)} ms beyond the TTL after a kill or pause; ` +
      `overlaps ${overlaps.length}, fences out of order ${fencesOutOfOrder.length}, ` +
      `errors ${errors.length}, keys left ${left.length}`,
  )
  const wrong = [...overlaps, ...fencesOutOfOrder, ...errors, ...left]
  if (wrong.length > 0) throw new Error(wrong.slice(0, 20).join('\n'))
  return report
}
