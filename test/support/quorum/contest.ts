/** Several processes that want the same keys of a quorum all the time, and what must be true of their turns. */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { judge } from '../beliefs.js'
import type { Contender, Turn } from './contender.js'

const WORKER = fileURLToPath(new URL('./contender.js', import.meta.url))

export interface Contest extends Contender {
  readonly processes: number
  /** What goes on meanwhile; it is over when this is. Told how many turns there were. */
  during(turns: () => number): Promise<unknown>
}

export interface ContestReport {
  readonly turns: number
  readonly overlaps: readonly string[]
  readonly fencesOutOfOrder: readonly string[]
  /** The longest time for which nobody had a key that all of them wanted. */
  readonly longestFreeMs: number
  readonly errors: readonly string[]
}

export async function contest({ processes, during, ...contender }: Contest): Promise<ContestReport> {
  const turns: (Turn & { who: string })[] = []
  const errors: string[] = []
  const workers = Array.from({ length: processes }, (_, slot) => {
    const worker = fork(WORKER, [JSON.stringify(contender)], { stdio: ['ignore', 'pipe', 'inherit', 'ipc'] })
    if (worker.stdout)
      createInterface({ input: worker.stdout }).on('line', (line) => {
        const told = JSON.parse(line) as Turn | { error: string }
        if ('error' in told) errors.push(told.error)
        else turns.push({ ...told, who: `process ${slot}` })
      })
    return worker
  })
  try {
    const ended = workers.map((worker) => once(worker, 'close'))
    await Promise.all(workers.map((worker) => once(worker, 'message')))
    for (const worker of workers) worker.send('begin')
    await during(() => turns.length)
    for (const worker of workers) worker.send('end')
    await Promise.all(ended)
  } finally {
    for (const worker of workers) worker.kill('SIGKILL')
  }
  const { overlaps, fencesOutOfOrder } = judge(turns.map((turn) => ({ ...turn, fence: BigInt(turn.fence) })))
  return { turns: turns.length, overlaps, fencesOutOfOrder, errors, longestFreeMs: longestFree(turns, processes) }
}

/** Counted from when everybody had asked, to when nobody who lost interest is missing: from the first turn of each to the last. */
function longestFree(turns: readonly (Turn & { who: string })[], processes: number): number {
  let longest = 0
  for (const key of new Set(turns.map((turn) => turn.key))) {
    const all = turns.filter((turn) => turn.key === key).sort((a, b) => a.from - b.from)
    const lasts = new Map(all.map(({ who, from }) => [who, from]))
    const end = lasts.size < processes ? 0 : Math.min(...lasts.values())
    for (const [index, { from, askedAt }] of all.entries()) {
      const before = all[index - 1]
      // Who has just let go asks again at once.
      if (before && from <= end) longest = Math.max(longest, from - Math.max(before.until, askedAt))
    }
  }
  return longest
}
