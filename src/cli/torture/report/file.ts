import { appendFileSync, lstatSync, rmSync, writeFileSync } from 'node:fs'
import { CliError, EXIT } from '../../exit.js'
import { describeOpenError } from '../../output/file-errors.js'

function reportError(path: string, cause: unknown, exitCode: number): CliError {
  const reason = describeOpenError((cause as NodeJS.ErrnoException).code)
  return new CliError(`cannot write the report to ${JSON.stringify(path)}: ${reason}`, { exitCode, cause })
}

/** Finds a wrong path before the run rather than after it. An existing file is not changed. */
export function checkReportPath(path: string): void {
  try {
    const existed = lstatSync(path, { throwIfNoEntry: false })
    appendFileSync(path, '')
    if (!existed) rmSync(path)
  } catch (error) {
    throw reportError(path, error, EXIT.usage)
  }
}

export function writeReport(path: string, html: string): void {
  try {
    writeFileSync(path, html)
  } catch (error) {
    throw reportError(path, error, EXIT.output)
  }
}
