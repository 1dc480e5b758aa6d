/** Terminal support for the status line on stderr. */
import { closeSync, constants, openSync } from 'node:fs'
import { isatty, WriteStream } from 'node:tty'

/** Used if the terminal does not report its width. */
const DEFAULT_WIDTH = 80

/** Returns whether stderr can show a status line. CI systems often emulate a terminal only to enable colors. */
export function isLive(env: NodeJS.ProcessEnv): boolean {
  const { TERM = '', CI = '' } = env
  return isatty(2) && TERM !== '' && TERM !== 'dumb' && ['', '0', 'false'].includes(CI.toLowerCase())
}

/**
 * Returns the current width of the terminal. It opens a separate descriptor, because `process.stderr` would make fd 2
 * non-blocking, and the child command shares that descriptor.
 */
export function terminalWidth(): number {
  let fd: number
  try {
    fd = openSync('/dev/fd/2', constants.O_WRONLY | constants.O_NOCTTY | constants.O_NONBLOCK)
  } catch {
    return DEFAULT_WIDTH
  }
  try {
    const stream = new WriteStream(fd)
    const { columns } = stream
    stream.destroy()
    return columns > 0 ? columns : DEFAULT_WIDTH
  } catch {
    closeSync(fd)
    return DEFAULT_WIDTH
  }
}

/** Truncates text to one terminal line. To be safe, every non-ASCII character counts as two columns. */
export function truncateToLine(text: string, width: number): string {
  const room = width - 1
  let used = 0
  let cut = ''
  for (const character of text) {
    used += maxColumns(character)
    if (used > room) return `${cut}…`
    if (used <= room - 2) cut += character
  }
  return text
}

const maxColumns = (character: string): number => ((character.codePointAt(0) ?? 0) < 0x80 ? 1 : 2)
