import { closeSync, constants, openSync, readSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { shellWord } from '../../display/shell.js'
import { SHELL } from './shell.js'

/** Linux reads no more of a `#!` line than this. */
const FIRST_LINE_BYTES = 256

export const candidatePaths = (file: string): string[] =>
  file.includes('/') ? [file] : (process.env.PATH ?? '').split(delimiter).map((each) => join(each, file))

/** Explains ENOENT from starting a command. The system also reports it for a script whose interpreter is missing. */
export function describeNotFound(file: string): string {
  const word = shellWord(file)
  if (file === SHELL)
    return `this system has no ${SHELL}, which -c, hooks and crontabs need; install a shell, or give a program after --`
  if (file.endsWith('\r'))
    return `command not found: ${word}; convert the script that calls holdfast from CRLF to LF line endings`
  const interpreter = candidatePaths(file)
    .map(readInterpreter)
    .find((each) => each !== undefined)
  if (interpreter === undefined)
    return `command not found: ${word}; check its spelling and PATH (shell built-ins and pipes need: sh -c '…')`
  return interpreter.endsWith('\r')
    ? `${word} has CRLF line endings, so its interpreter was not found; convert it to LF, for example with dos2unix`
    : `the interpreter of ${word} was not found: ${shellWord(interpreter)}; correct its #! line`
}

function readInterpreter(path: string): string | undefined {
  let fd: number | undefined
  try {
    fd = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK)
    const bytes = Buffer.alloc(FIRST_LINE_BYTES)
    return /^#![ \t]*([^ \t\n]+)/.exec(bytes.toString('utf8', 0, readSync(fd, bytes)))?.[1]
  } catch {
    return undefined
  } finally {
    if (fd !== undefined) closeSync(fd)
  }
}
