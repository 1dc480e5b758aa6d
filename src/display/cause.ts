/** Picks from the recorded text of a failure the part that says most, for a list. */
import type { JobFailure } from '../jobs/archive/status.js'
import { isOfCommand, wasStopped } from './job-reasons.js'

const MAX_LENGTH = 200
const MAX_EARLIER_LINES = 2
/** The frames of a stack, and what Node.js prints after an uncaught exception. */
const NOISE = /^\s+at \S|^\s*\.\.\. \d+ (?:more|lines)|^Node\.js v\d|^\(Use `node --trace-|^\s*$/

const collapse = (lines: readonly string[]): string => lines.join(' ').replace(/\s+/g, ' ').trim()

export function causeOf(failure: JobFailure): string | undefined {
  const lines = failure.message?.split(/\r\n?|\n/)
  if (!lines || wasStopped(failure)) return undefined
  const text = isOfCommand(failure) ? endOfOutput(lines) : collapse(lines)
  return text.length > MAX_LENGTH ? `${text.slice(0, MAX_LENGTH).toWellFormed()}…` : text || undefined
}

/** Returns the last line that is not indented, with its continuation and, if they fit, a few lines before it. */
function endOfOutput(output: readonly string[]): string {
  // Node.js prints an uncaught value below a caret that points into the source.
  const isCrash = output.some((line) => /^Node\.js v\d/.test(line))
  const caret = isCrash ? output.findLastIndex((line) => /^\s*\^+\s*$/.test(line)) : -1
  // The fields of an error begin on the line of its last frame.
  const lines = output
    .slice(caret + 1)
    .map((line) => line.replace(/^\s+at \S.* \{$/, ' {'))
    .filter((line) => !NOISE.test(line))
  if (caret >= 0) return collapse(lines)
  const isHead = (line: string) => /^\S/.test(line) && /[\p{L}\p{N}]/u.test(line)
  const last = lines.findLastIndex(isHead)
  if (last < 0) return collapse(lines.slice(-1 - MAX_EARLIER_LINES))
  let text = collapse(lines.slice(last))
  for (const line of lines.slice(0, last).filter(isHead).slice(-MAX_EARLIER_LINES).reverse()) {
    if (line.length + text.length > MAX_LENGTH / 2) break
    text = `${collapse([line])} · ${text}`
  }
  return text
}
