import { isatty } from 'node:tty'
import { explain, keysToCheck, lacksMessage, mayBeRunning, UNVERIFIED } from '../../display/job-reasons.js'
import { mayRunLong } from '../../display/long-run.js'
import { dependsOnEarlierRuns } from '../../display/undone.js'
import type { LeaseError } from '../../errors.js'
import { healthOf } from '../../jobs/history/events.js'
import { type JobStatus, unreadableStatus } from '../../jobs/history/status.js'
import { listJobs } from '../../jobs/queries.js'
import { JOBS } from '../../jobs/shared.js'
import { checkStore } from '../../jobs/store-problems.js'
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
import { describeTarget, resolveTarget, suggestCommand, type Target } from '../stores/target.js'
import { storeUrlHint } from '../stores/url-hint.js'
import { printStoreCheck } from '../warnings.js'
import { withLeases } from './common.js'

/** So many histories suggest a key for each order or message. */
const MANY_JOBS = 10_000
/** For this many failed jobs, `--check` finds out whether a message is stored. */
const MAX_DETAILED = 10

/** `holdfast jobs`: lists the jobs that have a history. With `--check`, exits with 1 unless all are in order. */
export async function jobs(parsed: Parsed): Promise<number> {
  const { json, metrics, isCheck, expect } = readFlags(parsed, JOBS_FLAGS)
  if (json && metrics) throw usageError('--json and --metrics cannot be used together')
  const isTable = !json && !metrics
  const prefix = parsed.positionals[0] ?? ''
  if (prefix !== '') asUsage(() => check.text('prefix', prefix, 1024))
  const expected = new Set(expect)
  for (const key of expected) asUsage(() => check.key(key))
  const target = resolveTarget(parsed)
  let absent: string[] = []
  let unverified = new Set<JobStatus>()
  let detailed = new Map<JobStatus, JobStatus>()
  const all = await withLeases(target, async (leases, store) => {
    const listing = listJobs(
      leases[JOBS],
      prefix,
      metrics ? 'none' : 'replicas',
      isTable ? needsEarlierRuns : undefined,
    )
    const found = await collect(listing, json ? undefined : store)
    absent = await addExpected(leases, found, expected, isTable)
    if (isTable) unverified = await reportStore(leases, found, isCheck)
    if (isCheck) detailed = await readFailures(leases, found)
    return found
  })
  const wall = systemEnvironment().clock.wall()
  if (json) await printJsonArray(all)
  else if (metrics) await printMetrics(all, absent)
  else if (all.length > 0) await print(formatJobTable(all, wall, terminalSize()?.columns ?? null))
  if (all.length === 0 && (isCheck || storeUrlHint(prefix) || isTable)) sayNoJobs(prefix, target)
  if (all.length >= MANY_JOBS && !json && isatty(1))
    say(`${all.length} keys have a history; if each key is used only once, pass history: false to once()`)
  const problems = all.filter(({ problem }) => (isCheck ? problem : problem === 'unreadable'))
  for (const key of absent)
    say(`${JSON.stringify(key)}: the job is expected, but has no history ${describeTarget(target)}`)
  for (const { key } of unverified) say(`${JSON.stringify(key)}: ${UNVERIFIED}`)
  for (const job of problems.filter((each) => !unverified.has(each))) {
    const why = explain(detailed.get(job) ?? job, wall)
    say(`${JSON.stringify(job.key)}: ${why}; see ${suggestCommand(target, 'history', job.key)}`)
  }
  return isCheck && (all.length === 0 || problems.length + absent.length > 0) ? EXIT.no : EXIT.ok
}

function sayNoJobs(prefix: string, target: Target): void {
  const hint = storeUrlHint(prefix) || (prefix.includes('*') ? '; a prefix is not a pattern, so omit the *' : '')
  say(`no jobs${prefix && ` with prefix ${JSON.stringify(prefix)}`} have a history ${describeTarget(target)}${hint}`)
}

/** Adds the expected jobs that the listing lacks, and returns the keys of those that have no history. */
async function addExpected(
  leases: Leases,
  found: JobStatus[],
  expected: Iterable<string>,
  details: boolean,
): Promise<string[]> {
  const absent: string[] = []
  for (const key of expected) {
    if (found.some((job) => job.key === key)) continue
    const job = await readUnlisted(leases, key, details)
    if (job) found.push(job)
    else absent.push(key)
  }
  return absent
}

/** Prints the store's problems, and returns the jobs that seem dead but may be running. */
async function reportStore(leases: Leases, all: readonly JobStatus[], isCheck = false): Promise<Set<JobStatus>> {
  const { problems, dataLoss } = await checkStore(leases[JOBS], keysToCheck(all))
  // cron mails whatever a check prints to stderr, and the horizon lasts for a day.
  printStoreCheck({ problems, dataLoss: isCheck ? undefined : dataLoss }, true)
  return new Set(all.filter((job) => mayBeRunning(job, problems)))
}

/** Returns whether the job's notes depend on `recent`, without which the table would disagree with the dashboard. */
const needsEarlierRuns = (job: JobStatus): boolean =>
  mayRunLong(job, systemEnvironment().clock.wall()) || dependsOnEarlierRuns(job)

/** Reads the details of some failed jobs. Those that cannot be read, or show a later run, are left out. */
async function readFailures(leases: Leases, all: readonly JobStatus[]): Promise<Map<JobStatus, JobStatus>> {
  const detailed = new Map<JobStatus, JobStatus>()
  const runsOf = ({ runs }: JobStatus) => JSON.stringify(runs.map(({ progress, ...run }) => run))
  const read = async (job: JobStatus) => {
    const details = await leases.history(job.key, { details: true }).catch(() => null)
    if (details && runsOf(details) === runsOf(job)) detailed.set(job, details)
  }
  const failed = all.filter(({ problem, runs }) => problem && runs.some(lacksMessage))
  await Promise.all(failed.slice(0, MAX_DETAILED).map(read))
  return detailed
}

/** The job may lie outside the prefix, or be too damaged to be listed. */
const readUnlisted = (leases: Leases, key: string, details: boolean): Promise<JobStatus | null> =>
  leases.history(key, { details }).catch((error: LeaseError) => {
    if (error.code !== 'ERR_LEASE_BAD_RECORD') throw error
    return unreadableStatus(key, error.message)
  })

/** The format has no escape sequence for most control characters, so only a terminal gets them escaped. */
function printMetrics(jobs: readonly JobStatus[], absent: readonly string[]): Promise<boolean> {
  const failed = { lastSuccessAt: undefined, isOverdue: false, isPaused: false, hasFailed: true }
  const missing = absent.map((key) => ({ key, ...failed }))
  const text = formatTextfile(storedJobGauges([...jobs.map(healthOf), ...missing]))
  return printVerbatim(isatty(1) ? text.split('\n').map(printable).join('\n') : text)
}
