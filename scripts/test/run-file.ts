import { resolve } from 'node:path'
import { run } from 'node:test'
import { inspect } from 'node:util'

/** A file that runs longer has failed. Without a limit, one hung file would hide every result. */
const TIMEOUT_MS = 900_000

export interface FileResult {
  passed: number
  durationMs: number
  readonly failures: string[]
  readonly skipped: string[]
  /** Each test with its duration, and its diagnostics. */
  readonly log: string[]
}

/** Runs one test file in a child process with `node:test`. */
export async function runFile(file: string): Promise<FileResult> {
  const startedAt = performance.now()
  const result: FileResult = { passed: 0, durationMs: 0, failures: [], skipped: [], log: [] }
  const failedParents: string[] = []
  let output = ''
  for await (const { type, data } of run({ files: [resolve(file)], timeout: TIMEOUT_MS })) {
    if (type === 'test:stdout' || type === 'test:stderr') output += data.message
    if (type === 'test:diagnostic' && data.file !== undefined) {
      result.log.push(data.message)
      output += `${data.message}\n`
    }
    if (type !== 'test:pass' && type !== 'test:fail') continue
    const { name, skip, details } = data
    result.log.push(`${String(Math.round(details.duration_ms)).padStart(6)} ms  ${name}`)
    if (type === 'test:fail') {
      const list = details.error.failureType === 'subtestsFailed' ? failedParents : result.failures
      list.push(`FAIL ${file}: ${name}\n${inspect(details.error.cause ?? details.error)}`)
    } else if (skip) result.skipped.push(`skipped: ${name} (${skip})`)
    else if (details.type !== 'suite') result.passed++
  }
  // A parent that only repeats its subtests' failures is left out, unless no subtest reported one.
  if (result.failures.length === 0) result.failures.push(...failedParents)
  if (result.failures.length > 0 && output !== '') result.failures[0] += `\nOutput of the file:\n${output.slice(-4000)}`
  result.durationMs = performance.now() - startedAt
  return result
}
