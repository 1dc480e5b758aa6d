import { closeSync, openSync, renameSync, statSync, unlinkSync, writeFileSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { JOBS } from '../../jobs/shared.js'
import type { Leases } from '../../leases.js'
import { systemEnvironment } from '../../runtime/environment.js'
import { FileTooLargeError, fileProblem, readFileUpTo } from '../../util/read-file.js'
import { CliError, EXIT, usageError } from '../exit.js'
import { say } from '../output/output.js'
import type { Outcome } from '../run/report.js'
import { isOwnLine, RunMetrics } from './run-metrics.js'
import { formatTextfile, parseTextfile, type Values } from './textfile.js'

const SUFFIX = '.prom'
/** holdfast writes a few kilobytes, so a larger file is somebody else's. */
const MAX_METRICS_FILE_BYTES = 1_048_576
/** Errors that indicate a wrong path. Others, such as a full disk, must not prevent the job from running. */
const PATH_ERRORS = ['ENOENT', 'ENOTDIR', 'EACCES', 'EPERM', 'EROFS', 'ELOOP', 'ENAMETOOLONG']

export interface MetricsFile {
  attach(leases: Leases): void
  /** Writes the file. A failure is reported on stderr and does not affect the exit code. */
  write(outcome: Outcome, exitCode: number): void
}

/**
 * Records the metrics of a run for node_exporter's textfile collector.
 * @throws CliError (exit 64) if the path is invalid or not writable.
 */
export function openMetricsFile(given: string, key: string): MetricsFile {
  const path = validatePath(given)
  const metrics = new RunMetrics({ file: basename(path, SUFFIX), key }, systemEnvironment().clock)
  // An uncaught exception exits without finishing the run.
  const onExit = (exitCode: number) => file.write('fault', exitCode)
  process.once('exit', onExit)
  const file: MetricsFile = {
    attach(leases) {
      leases.observe((event) => metrics.observe(event))
      leases[JOBS].host.timeouts.observe(() => metrics.countTimeout())
    },
    write: (outcome, exitCode) => {
      process.off('exit', onExit)
      // A usage error does not count as a run.
      if (outcome === 'usage') return
      const runOutcome = outcome === 'completed' && exitCode !== EXIT.ok ? 'failed' : outcome
      try {
        replace(path, formatTextfile(metrics.families(runOutcome, exitCode, readPrevious(path))))
      } catch (error) {
        say(`could not write metrics to ${quote(given)} (${fileProblem(error)}); this run is not counted`)
      }
    },
  }
  return file
}

/** Returns the absolute path, after checking that a file can be created in its directory. */
function validatePath(given: string): string {
  const path = resolve(given)
  if (!given.endsWith(SUFFIX) || basename(path) === SUFFIX) {
    throw usageError(`--metrics-file must end in ${SUFFIX} for node_exporter to read it, but got ${quote(given)}`)
  }
  try {
    const stats = statSync(path, { throwIfNoEntry: false })
    if (stats && !stats.isFile()) throw usageError(`--metrics-file must be a regular file, but got ${quote(given)}`)
    if (stats && stats.size > MAX_METRICS_FILE_BYTES) {
      const { message } = new FileTooLargeError(MAX_METRICS_FILE_BYTES)
      throw usageError(`--metrics-file ${quote(given)} would be overwritten, but ${message}; name a file of its own`)
    }
    unlinkSync(writeTemporaryFile(dirname(path), ''))
  } catch (error) {
    if (error instanceof CliError) throw error
    const code = fileProblem(error)
    if (!PATH_ERRORS.includes(code)) return path
    throw usageError(
      `--metrics-file ${quote(given)} cannot be written: its directory must exist and be writable (${code})`,
      { cause: error },
    )
  }
  return path
}

/** Reads the previous counters. They are only informational, so an unreadable file resets them. */
function readPrevious(path: string): Values {
  const reset = (why: string): Values => {
    const effect = 'counters restart at 0, and the file is overwritten'
    say(`could not read previous metrics from ${quote(path)} (${why}); ${effect}`)
    return new Map()
  }
  try {
    const text = readFileUpTo(path, MAX_METRICS_FILE_BYTES).toString()
    const values = parseTextfile(text)
    if (!values) return reset('the file is corrupt or was not written by holdfast')
    if (!text.trimEnd().split('\n').every(isOwnLine))
      say(`dropping the lines of ${quote(path)} that holdfast run did not write; give --metrics-file a file of its own`)
    return values
  } catch (error) {
    if (error instanceof FileTooLargeError) throw error
    return fileProblem(error) === 'ENOENT' ? new Map() : reset(fileProblem(error))
  }
}

/** Replaces the file atomically. */
function replace(path: string, text: string): void {
  const temporary = writeTemporaryFile(dirname(path), text)
  try {
    renameSync(temporary, path)
  } catch (error) {
    unlinkSync(temporary)
    throw error
  }
}

/** Creates a file with a name that the collector ignores. It is world-readable, as exporters run as another user. */
function writeTemporaryFile(directory: string, text: string): string {
  const path = join(directory, `.holdfast-${systemEnvironment().random.id()}.tmp`)
  const file = openSync(path, 'wx', 0o644)
  try {
    writeFileSync(file, text)
  } catch (error) {
    unlinkSync(path)
    throw error
  } finally {
    closeSync(file)
  }
  return path
}

const quote = (text: string): string => JSON.stringify(text)
