/**
 * Strikes scheduled jobs in the middle of `guard.each()`. It has the faults, the settings and the clients of
 * `exactly-once`, whose opening comment describes them.
 *
 * The soak takes about five minutes, and runs six jobs side by side. Each job has three processes. Two use `each()`
 * with six items at a time on a pool of five. The third has the last release, and does the same steps with a loop of
 * `guard.once()`. A planned time has 60 steps, each of which inserts a row, and meets up to five faults, one in each
 * attempt. Every other attempt presents a bare token, which never learns that its lease is lost.
 *
 * Once its token is recorded, each holder counts the rows of earlier holders. The run fails if that number has changed
 * by the end, if a step has no row or several, or if `each()` calls its function for a step that an earlier holder has
 * committed. It also fails if a process crashes, if a planned time does not finish, or if the two versions never share
 * a planned time.
 *
 * `--faults` sets the least number of kills, pauses, drains and lost replies. The other kinds come in addition.
 * `--library DIR` tests another build. The slow tier has a short run.
 */
import { parseArgs } from 'node:util'
import { table } from '../../scripts/results/table.js'
import { shutDown } from '../torture/servers/process.js'
import { CLIENTS, clientName, DATABASES, KINDS, POINTS } from './exactly-once/plan.js'
import {
  mixedTimes,
  overtaken,
  rowsPerStep,
  type StepOutcome,
  stepTrial,
  stepViolations,
} from './exactly-once/step-trial.js'

export const summary = '[--faults 300] [--seed 1] [--library DIR]: guard.each() beside the last release, under faults'

const OPTIONS = {
  faults: { type: 'string', default: '300' },
  seed: { type: 'string', default: '1' },
  library: { type: 'string' },
} as const

export async function run(args: readonly string[]): Promise<void> {
  const { faults, seed, library } = parseArgs({ args: [...args], options: OPTIONS }).values
  if (!/^[1-9]\d*$/.test(faults)) throw new Error(`--faults must be a positive integer, but got ${faults}`)
  const perJob = Math.ceil(Number(faults) / DATABASES.length / CLIENTS.length)
  // The import builds the release.
  const { previous } = await import('../../test/compat/versions.js')
  const trial = { clients: CLIENTS, faults: perJob, seed, release: previous.root, library }
  const outcomes = (await Promise.all(DATABASES.map((database) => stepTrial(database, trial))).finally(shutDown)).flat()

  const rows = [
    ...outcomes.map((outcome) => [`${outcome.job.database}, ${clientName(outcome.job)}`, outcome] as const),
    ['All', ...outcomes] as const,
  ]
  const print = (head: string[], count: (outcomes: readonly StepOutcome[]) => unknown[][]) => {
    const cells = rows.map(([name, ...some]) => [name, ...count(some).map(({ length }) => String(length))])
    console.log(`${table(['Client', ...head], cells)}\n`)
  }
  print(['Faults', 'Planned times', 'Succeeded', 'Shared with the release', 'Holders', 'Crashes'], countRuns)
  print(['No row', 'One row', 'Repeated', 'By the release', 'Called again', 'Holders overtaken'], countSteps)

  const struck = outcomes.flatMap(({ times }) => times.flatMap((time) => time.faults))
  const byPoint = KINDS.map((kind) => [
    kind,
    ...POINTS.map((point) => String(struck.filter((each) => each.kind === kind && each.point === point).length)),
  ])
  console.log(table(['Faults, by point', ...POINTS], byPoint))

  const found = stepViolations(outcomes)
  if (found.length === 0) return
  console.log(`\n${found.join('\n')}`)
  process.exitCode = 1
}

function countRuns(outcomes: readonly StepOutcome[]): unknown[][] {
  const times = outcomes.flatMap((outcome) => outcome.times)
  return [
    times.flatMap(({ faults }) => faults),
    times,
    times.filter((time) => time.outcomes.includes('succeeded')),
    outcomes.flatMap(mixedTimes),
    outcomes.flatMap(({ sightings }) => sightings).filter(({ type }) => type === 'advanced'),
    outcomes.flatMap(({ crashes }) => crashes),
  ]
}

function countSteps(outcomes: readonly StepOutcome[]): unknown[][] {
  const steps = outcomes.flatMap((outcome) => outcome.times.flatMap((time) => rowsPerStep(outcome, time)))
  return [
    steps.filter((rows) => rows === 0),
    steps.filter((rows) => rows === 1),
    steps.filter((rows) => rows > 1),
    outcomes.flatMap(({ rows }) => rows).filter(({ isRelease }) => isRelease),
    outcomes.flatMap(({ sightings }) => sightings).filter(({ type }) => type === 'called-again'),
    outcomes.flatMap(overtaken),
  ]
}
