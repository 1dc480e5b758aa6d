import { appendFileSync, lstatSync, rmSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { CliError, EXIT, usageError } from '../../../src/cli/exit.js'
import { describeOpenError } from '../../../src/cli/output/file-errors.js'
import { say } from '../../../src/cli/output/output.js'

type Output = 'report' | 'history'

function outputError(what: Output, path: string, cause: unknown, exitCode: number): CliError {
  const reason = describeOpenError((cause as NodeJS.ErrnoException).code)
  return new CliError(`cannot write the ${what} to ${JSON.stringify(path)}: ${reason}`, { exitCode, cause })
}

/** Finds a wrong path before the run rather than after it. An existing file is not changed. */
export function checkOutputPaths(report: string | undefined, history: string | undefined): void {
  if (report !== undefined) checkPath('report', report)
  if (history !== undefined) checkPath('history', history)
  if (report && history && resolve(report) === resolve(history))
    throw usageError('--history and --report need different files')
}

function checkPath(what: Output, path: string): void {
  try {
    const existed = lstatSync(path, { bigint: true, throwIfNoEntry: false })
    appendFileSync(path, '')
    if (!existed) rmSync(path)
  } catch (error) {
    throw outputError(what, path, error, EXIT.usage)
  }
}

export function writeOutput(what: Output, path: string, text: string): void {
  try {
    writeFileSync(path, text)
  } catch (error) {
    throw outputError(what, path, error, EXIT.output)
  }
  say(`wrote the ${what} to ${JSON.stringify(path)}`)
}
