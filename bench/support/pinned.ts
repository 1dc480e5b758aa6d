import { spawnSync } from 'node:child_process'
import { cpus } from 'node:os'

/** Sets the CPU affinity of processes and their threads. Returns `false` if `taskset` is missing or fails. */
export function pin(pids: readonly number[], where: 'one core' | 'all cores'): boolean {
  const list = where === 'one core' ? '0' : `0-${cpus().length - 1}`
  return pids.every((pid) => spawnSync('taskset', ['-acp', list, `${pid}`]).status === 0)
}
