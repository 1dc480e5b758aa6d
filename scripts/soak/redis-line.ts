import { exposeGc } from '../../test/support/expose-gc.js'
import { crowd } from '../../test/support/redis/crowd.js'
import { type LineOptions, type LineReport, lineOf } from '../../test/support/redis/line.js'

export const summary =
  '[seconds, 600]: waiters in line on Redis, left alone, then killed, paused and cancelled at random; then 10,000 of them'

const TTL_MS = 2_000

export async function run([seconds = '600']: readonly string[]): Promise<void> {
  const fair = { processes: 4, seconds: 20, ttlMs: TTL_MS }
  for (const waiters of [2, 16]) {
    const report = await watched(`${4 * waiters} waiters in 4 processes`, { ...fair, waiters })
    if (report.outOfOrder.length > 0) throw new Error(report.outOfOrder.join('\n'))
    if (report.most > report.fewest * 1.2) throw new Error(`${report.fewest} to ${report.most} turns`)
    if (report.commandsPerTurn > 5) throw new Error(`${report.commandsPerTurn} commands for each turn`)
  }
  const chaos = {
    processes: 4,
    waiters: 8,
    seconds: Number(seconds),
    ttlMs: TTL_MS,
    blowsPerSecond: 1,
    abortShare: 0.2,
  }
  const report = await watched('killed, paused and cancelled at random', chaos)
  if (Math.max(report.longestStallMs, report.longestAfterDeathMs) > TTL_MS)
    throw new Error('it stood still for longer than a place lasts')
  exposeGc()
  console.log('10,000 waiters for 10,000 keys in one process:', await crowd(10_000))
}

async function watched(what: string, options: LineOptions): Promise<LineReport> {
  const report = await lineOf(options)
  const { turns, kills, pauses, aborts, most, fewest, commandsPerTurn, longestStallMs, longestAfterDeathMs } = report
  const { overlaps, fencesOutOfOrder, errors, left } = report
  console.log(
    `${what}, ${options.seconds} s: ${turns} turns, ${fewest} to ${most} for each waiter, ${commandsPerTurn.toFixed(2)} commands for each turn; ` +
      `${kills} processes killed, ${pauses} paused, ${aborts} waits cancelled; nobody held for at most ${longestStallMs.toFixed(0)} ms, ` +
      `and for ${longestAfterDeathMs.toFixed(0)} ms beyond the TTL of one who was killed or paused; ` +
      `held twice ${overlaps.length}, fences out of order ${fencesOutOfOrder.length}, errors ${errors.length}, keys left ${left.length}`,
  )
  const wrong = [...overlaps, ...fencesOutOfOrder, ...errors, ...left]
  if (wrong.length > 0) throw new Error(wrong.slice(0, 20).join('\n'))
  return report
}
