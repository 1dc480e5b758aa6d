import { isatty } from 'node:tty'
import { explain, seemsDead, UNVERIFIED } from '../../display/job-reasons.js'
import type { LeaseError } from '../../errors.js'
import { healthOf } from '../../jobs/history/events.js'
import { type JobStatus, unreadableStatus } from '../../jobs/history/status.js'
import { listJobs } from '../../jobs/queries.js'
import { JOBS } from '../../jobs/shared.js'
import { findStoreProblems, hidesLeases } from '../../jobs/store-problems.js'
import type { Leases } from '../../leases.js'
import { systemEnvironment } from '../../runtime/environment.js'
import * as check from '../../util/validate.js'
import { asUsage, EXIT, usageError } from '../exit.js'
import { storedJobGauges } from '../metrics/job-metrics.js'
import { formatTextfile } from '../metrics/textfile.js'
import { formatJobTable } from '../output/jobs.js'
import { collect, printJsonArray } from '../output/listing.js'
import { print, printable, printVerbatim, say } from '../output/output.js'
import { terminalSize } from '../output/screen.js'
import type { Parsed } from '../parser/args.js'
import { readFlags } from '../parser/flags.js'
import { JOBS_FLAGS } from '../specs/jobs.js'
import { describeTarget, resolveTarget, suggestCommand } from '../stores/target.js'
import { storeUrlHint } from '../stores/url-hint.js'
import { printStoreProblems } from '../warnings.js'
import { withLeases } from './common.js'

/** So many histories suggest a key for each order or message. */
const MANY_JOBS = 10_000

/** `holdfast jobs`: lists the jobs that have a history. With `--check`, exits with 1 unless all are in order. */
export async function jobs(parsed: Parsed): Promise<number> {
  const { json, metrics, isCheck, expect } = readFlags(parsed, JOBS_FLAGS)
  if (json && metrics) throw usageError('--json and --metrics cannot be used together')
  const prefix = parsed.positionals[0] ?? ''
  if (prefix !== '') asUsage(() => check.text('prefix', prefix, 1024))
  const expected = new Set(expect)
  for (const key of expected) asUsage(() => check.key(key))
  const target = resolveTarget(parsed)
  const absent: string[] = []
  const unverified = new Set<JobStatus>()
  const all = await withLeases(target, async (leases, store) => {
    const storeProblems = json || metrics ? [] : findStoreProblems(leases[JOBS])
    const found = await collect(listJobs(leases[JOBS], prefix, metrics ? 'none' : 'replicas'), json ? undefined : store)
    for (const key of expected) {
      if (found.some((job) => job.key === key)) continue
      const job = await readUnlisted(leases, key)
      if (job) found.push(job)
      else absent.push(key)
    }
    printStoreProblems(await storeProblems)
    if (hidesLeases(await storeProblems)) for (const job of found.filter(seemsDead)) unverified.add(job)
    return found
  })
  const wall = systemEnvironment().clock.wall()
  if (json) await printJsonArray(all)
  else if (metrics) await printMetrics(all, absent)
  else if (all.length > 0) await print(formatJobTable(all, wall, terminalSize()?.columns ?? null))
  if (all.length === 0 && (isCheck || storeUrlHint(prefix) || !(json || metrics))) {
    const hint = storeUrlHint(prefix) || (prefix.includes('*') ? '; a prefix is not a pattern, so omit the *' : '')
    say(`no jobs${prefix && ` with prefix ${JSON.stringify(prefix)}`} have a history ${describeTarget(target)}${hint}`)
  }
  if (all.length >= MANY_JOBS && !json && isatty(1))
    say(`${all.length} keys have a history; if each key is used only once, pass history: false to once()`)
  const problems = all.filter(({ problem }) => (isCheck ? problem : problem === 'unreadable'))
  for (const key of absent)
    say(`${JSON.stringify(key)}: the job is expected, but has no history ${describeTarget(target)}`)
  for (const { key } of unverified) say(`${JSON.stringify(key)}: ${UNVERIFIED}`)
  for (const job of problems.filter((each) => !unverified.has(each)))
    say(`${JSON.stringify(job.key)}: ${explain(job, wall)}; see ${suggestCommand(target, 'history', job.key)}`)
  return isCheck && (all.length === 0 || problems.length + absent.length > 0) ? EXIT.no : EXIT.ok
}

/** The job may lie outside the prefix, or be too damaged to be listed. */
const readUnlisted = (leases: Leases, key: string): Promise<JobStatus | null> =>
  leases.history(key).catch((error: LeaseError) => {
    if (error.code !== 'ERR_LEASE_BAD_RECORD') throw error
    return unreadableStatus(key, error.message)
  })

/** The format has no escape sequence for most control characters, so only a terminal gets them escaped. */
function printMetrics(jobs: readonly JobStatus[], absent: readonly string[]): Promise<boolean> {
  const missing = absent.map((key) => ({ key, lastSuccessAt: undefined, isOverdue: false, hasFailed: true }))
  const text = formatTextfile(storedJobGauges([...jobs.map(healthOf), ...missing]))
  return printVerbatim(isatty(1) ? text.split('\n').map(printable).join('\n') : text)
}
