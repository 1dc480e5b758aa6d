/** Reads `/proc/<pid>/stat`, which exists only on Linux. See proc_pid_stat(5). */
import { closeSync, openSync, readSync } from 'node:fs'

export interface ProcessStat {
  readonly name: string
  readonly state: string
  readonly parent: number
  readonly group: number
  readonly session: number
  /** The device number of the controlling terminal, or 0 if there is none. */
  readonly terminal: number
  /** The foreground process group of that terminal, or -1 if there is none. */
  readonly foreground: number
  readonly threads: number
  /** The start time in 10 ms ticks since boot. Together with the PID, it identifies a process despite PID reuse. */
  readonly started: string
  /** A mask of the ignored signals up to 31. Signal 1 is the lowest bit. */
  readonly ignoredSignals: number
  /** The same for the signals that have a handler. */
  readonly caughtSignals: number
}

const RESOURCE_ERRORS = ['EMFILE', 'ENFILE', 'ENOMEM']

/** The file is about 300 bytes long. */
const buffer = Buffer.alloc(1_024)

/**
 * Reads the `stat` file in `directory`, at a quarter of the cost of `readFileSync`. Returns `null` if the process does
 * not exist or is not visible.
 * @throws if file descriptors or memory are exhausted, which must not be mistaken for a process that has exited.
 */
export function readStat(directory: string): ProcessStat | null {
  let text: string
  try {
    const descriptor = openSync(`${directory}/stat`, 'r')
    try {
      text = buffer.toString('latin1', 0, readSync(descriptor, buffer, 0, buffer.length, 0))
    } finally {
      closeSync(descriptor)
    }
  } catch (error) {
    if (RESOURCE_ERRORS.includes((error as NodeJS.ErrnoException).code ?? '')) throw error
    return null
  }
  return parseStat(text)
}

export function parseStat(text: string): ProcessStat | null {
  // The name is in parentheses and may itself hold parentheses and spaces.
  const [open, close] = [text.indexOf('('), text.lastIndexOf(')')]
  const fields = text.slice(close + 2).split(' ', 32)
  const [state, parent, group, session, terminal, foreground] = fields
  const [threads, started] = [Number(fields[17]), fields[19]]
  if (!state || !started || !Number.isInteger(threads)) return null
  return {
    name: Buffer.from(text.slice(open + 1, close), 'latin1').toString(),
    state,
    parent: Number(parent),
    group: Number(group),
    session: Number(session),
    terminal: Number(terminal),
    foreground: Number(foreground),
    threads,
    started,
    ignoredSignals: Number(fields[30] ?? 0),
    caughtSignals: Number(fields[31] ?? 0),
  }
}

/** Returns whether the process is dead or a zombie. A zombie main thread does not count while other threads run. */
export const hasEnded = ({ state, threads }: Pick<ProcessStat, 'state' | 'threads'>): boolean =>
  /^[ZXx]$/.test(state) && threads <= 1
