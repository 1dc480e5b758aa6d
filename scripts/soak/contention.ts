import { contend, measureIdleCpu, type StoreKind } from '../../test/support/contention.js'

export const summary =
  '[seconds] [sqlite|redis]: checks exclusion, fencing, fairness and idle CPU with 8 processes of 8 waiters'

export async function run([seconds = '60', store = 'sqlite']: readonly string[]): Promise<void> {
  if (store !== 'sqlite' && store !== 'redis') throw new Error(`unknown store "${store}"; use sqlite or redis`)
  const size = { store: store as StoreKind, processes: 8, waiters: 8, seconds: Number(seconds) }
  const failures: string[] = []
  for (const killsPerSecond of [0, 2]) {
    const result = await contend({ ...size, killsPerSecond })
    console.log({ killsPerSecond, ...result })
    if (result.overlaps.length > 0) failures.push(`${result.overlaps.length} overlaps`)
    if (result.fencesOutOfOrder > 0) failures.push(`${result.fencesOutOfOrder} fences out of order`)
    if (result.falseLosses > 0) failures.push(`${result.falseLosses} false losses`)
    // On Redis, each killed holder blocks the key for up to a TTL, so some waiters may never acquire it.
    const isFair = result.least >= 1 || (store === 'redis' && killsPerSecond > 0)
    if (!isFair) failures.push('a waiter was never served')
  }
  const everyMs = store === 'redis' ? 50 : 5
  const { waiting, polling } = await measureIdleCpu(size, everyMs)
  const used =
    `63 waiters used ${waiting.toFixed(2)} s of CPU in ${seconds} s; ` +
    `polling every ${everyMs} ms used ${polling.toFixed(2)} s`
  console.log(used)
  if (waiting >= polling) failures.push(used)
  if (failures.length > 0) throw new Error(failures.join('; '))
}
