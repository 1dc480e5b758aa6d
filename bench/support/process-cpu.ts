import { readFileSync } from 'node:fs'

/**
 * Starts counting the CPU time of a single-threaded process and its children, such as a PostgreSQL server. The returned
 * function gives the microseconds used since. It omits children that have exited by then. Requires Linux.
 */
export function countCpuWithChildren(pid: number): () => number {
  const before = readAll(pid)
  return () => [...readAll(pid)].reduce((total, [each, us]) => total + us - (before.get(each) ?? 0), 0)
}

function readAll(pid: number): Map<string, number> {
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'latin1').match(/\d+/g) ?? []
  const times = new Map<string, number>()
  for (const each of [`${pid}`, ...children]) {
    try {
      // `stat` counts ticks of 10 ms, which is too coarse for a few leases. `schedstat` counts nanoseconds.
      times.set(each, Number.parseInt(readFileSync(`/proc/${each}/schedstat`, 'latin1'), 10) / 1000)
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException
      if (code !== 'ENOENT' && code !== 'ESRCH') throw error
    }
  }
  return times
}
