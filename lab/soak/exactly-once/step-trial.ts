/** Runs jobs of `guard.each()` beside the last release, and checks the rows that their steps have inserted. */
import { ROOT } from '../../../scripts/results/record.js'
import { JobUnderFaults, type PlannedTime } from './job-under-faults.js'
import { type Job, keyOf, STEPS } from './plan.js'
import { describeTime, openServer } from './trial.js'
import type { Sighting } from './worker.js'

export interface StepRow {
  readonly at: number
  readonly step: number
  readonly fence: bigint
  readonly isRelease: boolean
}

export interface StepOutcome {
  readonly job: Job
  readonly times: readonly PlannedTime[]
  readonly crashes: readonly string[]
  readonly sightings: readonly Sighting[]
  readonly rows: readonly StepRow[]
}

export interface StepTrial {
  readonly clients: readonly Job['client'][]
  /** The least number of kills, pauses, drains and lost replies for each job. */
  readonly faults: number
  readonly seed: string
  /** The directory of the last release. */
  readonly release: string
  /** The directory of the build to test. Default: this checkout. */
  readonly library?: string | undefined
}

const COLUMNS = 'job VARCHAR(64), planned_at BIGINT, step INTEGER, fence BIGINT, is_release INTEGER'

export async function stepTrial(database: Job['database'], trial: StepTrial): Promise<StepOutcome[]> {
  const { clients, faults, seed, release, library = ROOT } = trial
  await using stack = new AsyncDisposableStack()
  const { server, url, leases } = await openServer(stack, database)
  const table = database === 'MariaDB' ? 'test.steps' : 'steps'
  await server.sql(`CREATE TABLE ${table} (${COLUMNS})`)

  const build = { library, isRelease: false }
  const builds = [build, build, { library: release, isRelease: true }]
  const jobs = clients.map(
    (client) => new JobUnderFaults({ database, client, method: 'each' }, url, leases, seed, builds),
  )
  await Promise.all(jobs.map((job) => job.run(faults)))
  // All processes have ended, so this also counts a commit that came late.
  const lines = await server.sql(`SELECT CONCAT_WS(' ', job, planned_at, step, fence, is_release) FROM ${table}`)
  return jobs.map(({ job, times, crashes, sightings }) => {
    const rows = lines
      .map((line) => line.split(' '))
      .filter(([key]) => key === keyOf(job))
      .map(([, at, step, fence, by]) => ({
        at: Number(at),
        step: Number(step),
        fence: BigInt(fence),
        isRelease: by === '1',
      }))
    return { job, times, crashes, sightings, rows }
  })
}

/** Returns, for each step of a planned time, how many rows it has. */
export const rowsPerStep = ({ rows }: StepOutcome, { at }: PlannedTime): number[] => {
  const own = rows.filter((row) => row.at === at)
  return Array.from({ length: STEPS }, (_, step) => own.filter((row) => row.step === step).length)
}

/** Returns the tokens of the holders after whose `advance()` an earlier holder has committed a step. */
export const overtaken = ({ sightings, rows }: StepOutcome): string[] =>
  sightings
    .filter((each) => each.type === 'advanced')
    .filter((seen) => seen.rows !== rows.filter(({ fence }) => fence < BigInt(seen.fence)).length)
    .map(({ fence }) => fence)

/** Returns the planned times for which both versions have committed steps. */
export const mixedTimes = ({ times, rows }: StepOutcome): PlannedTime[] =>
  times.filter(({ at }) => new Set(rows.filter((row) => row.at === at).map(({ isRelease }) => isRelease)).size > 1)

function violationsOf(outcome: StepOutcome): string[] {
  const { times, crashes, sightings, rows } = outcome
  const found = [
    ...crashes.map((output) => `a replica crashed: ${output}`),
    ...overtaken(outcome).map((fence) => `a step committed after the advance() of the later token ${fence}`),
    ...sightings
      .filter((each) => each.type === 'called-again')
      .map(({ at, step }) => `each() called its function for the committed step ${step} of ${new Date(at).toJSON()}`),
  ]
  for (const time of times) {
    const wrong = rowsPerStep(outcome, time).flatMap((count, step) =>
      count === 1 ? [] : `step ${step} has ${count} rows`,
    )
    if (!time.isFinished) wrong.unshift('it did not finish')
    if (wrong.length > 0) found.push(`${new Date(time.at).toJSON()}: ${wrong.join(', ')}; ${describeTime(time)}`)
  }
  if (rows.some((row) => !times.some(({ at }) => at === row.at))) found.push('a row belongs to no planned time')
  return found
}

/** Describes each broken promise, and a run that has shown nothing. */
export function stepViolations(outcomes: readonly StepOutcome[]): string[] {
  const found = outcomes.flatMap((outcome) => violationsOf(outcome).map((text) => `${keyOf(outcome.job)}: ${text}`))
  if (outcomes.flatMap(mixedTimes).length === 0) found.push('the two versions never shared a planned time')
  return found
}
