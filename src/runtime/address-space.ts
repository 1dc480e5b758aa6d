/** The limit of `ulimit -v`, which only Linux shows. */
import { readFileSync } from 'node:fs'

/** Returns how many more bytes of address space the process may reserve, or Infinity if no limit is known. */
export function freeAddressSpace(): number {
  try {
    const limit = /^Max address space +(\d+)/m.exec(readFileSync('/proc/self/limits', 'latin1'))?.[1]
    const usedKb = limit && /^VmSize:\s+(\d+)/m.exec(readFileSync('/proc/self/status', 'latin1'))?.[1]
    if (usedKb) return Number(limit) - 1_024 * Number(usedKb)
  } catch {}
  return Number.POSITIVE_INFINITY
}
