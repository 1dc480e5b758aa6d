/**
 * Runs test tiers. Each tier is a directory in `test/`.
 *
 * `all` stands for every tier. `npm test` runs `quick`. CI adds `offline`, the rest of `unit` and `local`, and
 * `extended`, the other tiers. `slow` has what CI leaves out.
 */
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { atExit } from './test/at-exit.js'
import {
  hasDeadlines,
  isLong,
  isPatient,
  isQuick,
  isSampled,
  isSlow,
  mustSurviveStalls,
  needsAllCores,
} from './test/plan.js'
import { describeSteps, pendingSteps, SEARCH_PATH } from './test/prerequisites.js'
import { type FileResult, runFile } from './test/run-file.js'
import { parseArguments, selectFiles, TIERS, usageError } from './test/select.js'
import { toSourceLines } from './test/source-lines.js'
import { drawStalls, resumeAll } from './test/stalls.js'
import { keepTemporaryFilesInMemory } from './test/temporary-files.js'

const USAGE = `Usage: node dist/scripts/test.js TIER[,TIER...] [FILTER...] [OPTION...]

  FILTER                A test file or a directory, or a part of its path
  --name TEXT           Runs only the tests whose name contains the text
  --concurrency N       Runs that many files at once
  --verbose             Lists each test
  --stalls SEED[-SEED]  Runs each file once for each seed, and freezes its process at times drawn from that seed`

const OFFLINE = ['local', 'unit']
const ALL = Object.keys(TIERS)
const EXTENDED = ALL.filter((tier) => !OFFLINE.includes(tier))

const SELECTIONS: Readonly<Record<string, { tiers: string[]; includes(file: string): boolean }>> = {
  all: { tiers: ALL, includes: () => true },
  quick: { tiers: OFFLINE, includes: isQuick },
  offline: { tiers: OFFLINE, includes: (file) => !isQuick(file) && !isSlow(file) },
  extended: { tiers: EXTENDED, includes: (file) => !isSlow(file) },
  slow: { tiers: ALL, includes: (file) => isSlow(file) || isSampled(file) },
}

/** Prints the missing servers and tools, and returns whether there are any. */
function reportMissingPrerequisites(): boolean {
  const steps = pendingSteps()
  if (steps.length === 0) return false
  console.error(`\nServers or tools are missing. Run "npm run test:setup", or:\n${describeSteps(steps)}`)
  return true
}

function parseSeeds(text: string): number[] {
  if (process.platform === 'win32') usageError('--stalls needs SIGSTOP, which Windows does not have.')
  const [, first, last = first] = /^(\d{1,6})(?:-(\d{1,6}))?$/.exec(text) ?? []
  const length = Number(last) - Number(first) + 1
  if (!(length > 0)) usageError('--stalls must be a seed such as 7, or a range such as 1-10.')
  return Array.from({ length }, (_, index) => Number(first) + index)
}

process.chdir(fileURLToPath(new URL('../..', import.meta.url)))
const { values, positionals } = parseArguments(USAGE, {
  name: { type: 'string' },
  concurrency: { type: 'string' },
  stalls: { type: 'string' },
  verbose: { type: 'boolean', default: false },
})
const [tierList = 'all', ...filters] = positionals
const tiers = SELECTIONS[tierList]?.tiers ?? tierList.split(',')
for (const tier of tiers) {
  if (!Object.hasOwn(TIERS, tier)) usageError(`Unknown tier "${tier}". Valid tiers: ${Object.keys(TIERS).join(', ')}.`)
}
// Most tests wait for timers or servers, so more than one file runs per core. On an overloaded machine, timeouts and
// warnings fire by chance, so only the quick tests, most of which use virtual time, run three.
const filesPerCore = tierList === 'quick' && filters.length === 0 ? 3 : 2
const concurrency = Number(values.concurrency ?? Math.min(filesPerCore * availableParallelism(), 12))
if (!Number.isInteger(concurrency) || concurrency < 1) usageError('--concurrency must be a positive integer.')
const seeds = values.stalls === undefined ? undefined : parseSeeds(values.stalls)

// `npm test -- FILTER` reaches every file of its tiers.
const selection = tierList === 'quick' && filters.length > 0 ? undefined : SELECTIONS[tierList]
const files = selectFiles(tiers, filters)
  .filter((file) => selection?.includes(file) ?? true)
  .filter((file) => !seeds || mustSurviveStalls(file))
  .sort((a, b) => Number(isLong(b)) - Number(isLong(a)))
if (seeds && files.length === 0)
  usageError('The selected files test deadlines or use virtual time, so --stalls leaves them out.')
const isExtended = tiers.some((tier) => EXTENDED.includes(tier))

if (seeds) atExit(resumeAll)

// The SQLite store depends on the file system's behaviour, such as the reuse of inodes, so those tests stay on disk.
if (tierList === 'slow' || !tiers.includes('local')) keepTemporaryFilesInMemory()

process.env.PATH = SEARCH_PATH
if (tierList === 'offline' || tierList === 'extended') process.env.HOLDFAST_TEST_SAMPLE = '1'
if (seeds) process.env.HOLDFAST_TEST_STALLS = '1'
// Tests use short TTLs on a busy machine, and many expect no warnings.
process.env.HOLDFAST_TTL_WARNINGS = '0'
if (tierList === 'all' && filters.length === 0 && reportMissingPrerequisites()) process.exit(1)

const results: FileResult[] = []
const seconds = (ms: number) => `${(ms / 1000).toFixed(1).padStart(5)} s`
async function runAndReport(file: string, seed?: number): Promise<void> {
  const result = await runFile(join('dist/test', file), {
    name: values.name,
    isLowPriority: isPatient(file) && !files.every(isPatient),
    stalls: seed === undefined ? undefined : drawStalls(seed, file),
  })
  results.push(result)
  const times = `${seconds(result.durationMs)} ${seconds(result.cpuMs)} CPU`
  const hasFailed = result.failures.length > 0
  const stalls = seed === undefined ? '' : `, seed ${seed}, ${result.stalls.length} stalls`
  console.log(
    `${hasFailed ? 'FAIL' : 'ok  '} ${times}  test/${file.replace(/js$/, 'ts')} (${result.passed} passed${stalls})`,
  )
  if (hasFailed && result.stalls.length > 0) console.log(`       frozen for ${result.stalls.join(', ')}`)
  for (const line of [...(values.verbose ? result.log : []), ...result.skipped]) console.log(`       ${line}`)
  for (const failure of result.failures) console.log(`\n${toSourceLines(failure)}\n`)
}
async function runQueue(queue: string[]): Promise<void> {
  for (let file = queue.shift(); file !== undefined; file = queue.shift())
    for (const seed of seeds ?? [undefined]) await runAndReport(file, seed)
}
const runAll = (queue: string[], atOnce: number) => Promise.all(Array.from({ length: atOnce }, () => runQueue(queue)))
const cores = Math.min(concurrency, availableParallelism())
const patient = files.filter(isPatient)
// The main queue leaves less than one core unused.
const background = runQueue(patient)
await runAll(
  files.filter((file) => !hasDeadlines(file) && !isPatient(file)),
  concurrency,
)
const withDeadlines = files.filter((file) => hasDeadlines(file) && !needsAllCores(file))
await Promise.all([runAll(withDeadlines, cores), runAll(patient, cores - 1), background])
await runQueue(files.filter(needsAllCores))

const failures = results.flatMap((result) => result.failures)
// CI services often show only the end of a log, so the summary repeats the start of each error.
for (const failure of results.length > 1 ? failures : [])
  console.log(`\n${toSourceLines(failure.split('\n').slice(0, 25).join('\n'))}`)
if (failures.length > 0 && isExtended) reportMissingPrerequisites()
const passed = results.reduce((sum, result) => sum + result.passed, 0)
const skipped = results.flatMap((result) => result.skipped).length
console.log(
  `\n${results.length} ${results.length === 1 ? 'file' : 'files'} in ${Math.round(performance.now() / 1000)} s`,
)
console.log(`${passed} passed, ${failures.length} failed, ${skipped} skipped`)
// Even the repeated errors may be too long for the end of a log.
for (const failure of results.length > 1 ? failures : [])
  console.log(toSourceLines(failure.split('\n', 2).join('\n  ')))

if (values.name !== undefined && passed + failures.length + skipped === 0)
  usageError(`No test has "${values.name}" in its name. --verbose lists the tests of a file.`)

const notRun = Object.entries(TIERS).filter(([tier]) => filters.length === 0 && !tiers.includes(tier))
if (notRun.length > 0) console.log('\nTiers not run by this command (npm run test:all runs every tier):')
for (const [tier, summary] of notRun) console.log(`  ${tier.padEnd(13)}${summary}`)
if (selection === SELECTIONS.quick) console.log('The rest of unit and local runs with: npm test -- unit local')
process.exitCode = failures.length > 0 || passed === 0 ? 1 : 0
